#include "table.h"

#include <string.h>

static const int64_t REJECT_AFTER = 180 * 1000000000ll;
/* Section 6.1 of the paper. */
static const uint64_t REJECT_AFTER_PACKETS = UINT64_MAX - (1 << 13);

static void widen(uint8_t wide[16], const uint8_t *address, bool is_v6)
{
	memset(wide, 0, 10);
	memset(wide + 10, 0xff, 2);
	memcpy(is_v6 ? wide : wide + 12, address, is_v6 ? 16 : 4);
}

bool table_is_host(const struct table *table, const uint8_t *address, bool is_v6)
{
	uint8_t wanted[16];
	widen(wanted, address, is_v6);
	for (uint32_t host = 0; host < table->host_count; host++)
		if (!memcmp(table->hosts[host], wanted, 16))
			return true;
	return false;
}

uint32_t table_owner(const struct table *table, const uint8_t *address, bool is_v6)
{
	uint8_t wanted[16];
	widen(wanted, address, is_v6);
	uint32_t low = 0, high = table->range_count;
	while (low < high) {
		uint32_t middle = (low + high) / 2;
		const struct range *range = &table->ranges[middle];
		if (memcmp(wanted, range->first, 16) < 0)
			high = middle;
		else if (memcmp(wanted, range->last, 16) > 0)
			low = middle + 1;
		else
			return range->peer;
	}
	return NONE;
}

static struct session *if_usable(struct session *session, int64_t now)
{
	bool is_usable = session->is_open && now - session->born < REJECT_AFTER && session->sent < REJECT_AFTER_PACKETS;
	return is_usable ? session : NULL;
}

struct session *table_session(struct table *table, uint32_t index, int64_t now)
{
	/* Any host can send any index. To read an unused place would take memory. */
	if (index % PLACES >= table->sessions_end)
		return NULL;
	struct session *session = &table->sessions[index % PLACES];
	return session->index == index ? if_usable(session, now) : NULL;
}

struct session *table_sending(struct table *table, uint32_t peer, int64_t now)
{
	uint32_t place = table->peers[peer].session;
	return place == NONE ? NULL : if_usable(&table->sessions[place], now);
}

bool window_is_new(const struct session *session, uint64_t number)
{
	if (number >= REJECT_AFTER_PACKETS)
		return false;
	if (number > session->newest)
		return true;
	/* The word of the newest number is only partly in use. */
	if (session->newest - number >= WINDOW - 64)
		return false;
	return !(session->seen[number / 64 % (WINDOW / 64)] >> number % 64 & 1);
}

void window_add(struct session *session, uint64_t number)
{
	if (number > session->newest) {
		uint64_t word = session->newest / 64, steps = number / 64 - word;
		/* In the other order, a kill in between would make old numbers look new. */
		session->newest = number;
		held_order();
		for (uint64_t step = 1; step <= steps && step <= WINDOW / 64; step++)
			session->seen[(word + step) % (WINDOW / 64)] = 0;
	}
	session->seen[number / 64 % (WINDOW / 64)] |= 1ull << number % 64;
}

void traffic_sent(struct traffic *traffic, int packets, int bytes, int64_t now)
{
	traffic->last_sent = now;
	traffic->unacknowledged = 0;
	if (!bytes)
		return;
	traffic->sent += (uint64_t)packets;
	traffic->sent_bytes += (uint64_t)bytes;
	if (!traffic->unanswered)
		traffic->unanswered = now;
}

void traffic_received(struct traffic *traffic, int packets, int bytes, int64_t now)
{
	traffic->last_received = now;
	traffic->unanswered = 0;
	if (!bytes)
		return;
	traffic->received += (uint64_t)packets;
	traffic->received_bytes += (uint64_t)bytes;
	if (!traffic->unacknowledged)
		traffic->unacknowledged = now;
}
