/* From the peers to the TUN device. The kernel gives many datagrams of one sender at once (UDP_GRO). */
#include "cipher.h"
#include "envelope.h"
#include "handshake.h"
#include "loop.h"
#include "merge.h"

#include <errno.h>
#include <netinet/udp.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/uio.h>
#include <unistd.h>

#ifndef UDP_GRO
#define UDP_GRO 104
#endif

enum { LONGEST_READ = 65536 };

struct incoming {
	struct cipher *cipher;
	EVP_MAC_CTX *reader;
	struct merge merge;
	union address from;
	int ecn;	/* of the current datagrams */
	uint32_t moved; /* the peer that has another address now, or NONE */
	int authentic;	/* bytes in this turn */
	/* The kernel writes the length here, in the same call as the datagrams. 0: they are done. */
	struct mmsghdr read;
	_Alignas(struct cmsghdr) char control[3 * CMSG_SPACE(sizeof(int))];
	uint8_t batch[LONGEST_READ];
	uint8_t opened[LONGEST_READ]; /* `batch` stays encrypted for the next process */
};
_Static_assert(sizeof(struct incoming) <= HELD_BYTES, "the table has room");

static void put_frame(const struct device *device, const uint8_t *frame, int length)
{
	/* A device that is down takes no packets, as any other device. */
	if (write(device->tun, frame, (size_t)length) < 0)
		return;
}

static void deliver(const struct device *device, struct merge *merge)
{
	uint8_t *frame;
	int length = merge_frame(merge, &frame);
	if (length)
		put_frame(device, frame, length);
	merge_clear(merge);
}

/* Whether `inner` goes to the kernel without the VXLAN packet `ip` around it, so that it can be merged. The VXLAN device
 * gets the others, such as probes, those for other nodes, and all of IPv6 (envelope.h). */
static bool skips_vxlan(const struct table *table, const struct ip *ip, const struct ip *inner)
{
	return inner->tcp && !inner->is_v6 && table_is_host(table, ip->destination, ip->is_v6) &&
	       table_owner(table, inner->destination, false) == NONE;
}

static bool is_same(const union address *a, const union address *b)
{
	if (a->any.sa_family != b->any.sa_family)
		return false;
	if (a->any.sa_family == AF_INET)
		return a->v4.sin_port == b->v4.sin_port && a->v4.sin_addr.s_addr == b->v4.sin_addr.s_addr;
	return a->v6.sin6_port == b->v6.sin6_port && !memcmp(&a->v6.sin6_addr, &b->v6.sin6_addr, 16);
}

/* Any host can send datagrams here. See handshake.h. */
static bool is_for_python(struct device *device, struct incoming *incoming, const uint8_t *message, int length)
{
	if (!handshake_is_cookie(message, length))
		return handshake_is_meant(incoming->reader, device->codes, message, length);
	if (__atomic_load_n(&device->cookies, __ATOMIC_RELAXED) <= 0)
		return false;
	__atomic_fetch_sub(&device->cookies, 1, __ATOMIC_RELAXED);
	return true;
}

/* Takes the authentic text in `opened`. `plain`: its length. */
static void take(struct device *device, struct incoming *incoming, struct session *session, int plain, int64_t now)
{
	struct table *table = device->table;
	if (!session->is_heard) {
		const struct event event = {.kind = EVENT_FIRST, .value = session->index};
		session->is_heard = device_tell(device, &event, "", 0);
	}
	struct peer *peer = &table->peers[session->peer];
	if (!is_same(&peer->address, &incoming->from))
		incoming->moved = session->peer;

	uint8_t *packet = incoming->opened;
	struct ip ip;
	bool is_data = plain && ip_parse(packet, plain, &ip);
	traffic_received(&peer->traffic, 1, is_data ? ip.length : 0, now);
	/* A peer may send only from its own addresses. */
	if (!is_data || table_owner(table, ip.source, ip.is_v6) != session->peer)
		return;
	struct ip inner;
	bool is_marked = incoming->ecn == ECN_CONGESTED;
	/* npc must see the tag, so such a packet keeps its headers. */
	bool is_plain = envelope_is_here(packet, ip.length) && !envelope_is_tagged(packet);
	if (is_plain && ip_parse(packet + ENVELOPE, ip.length - ENVELOPE, &inner) && skips_vxlan(table, &ip, &inner)) {
		is_marked |= ip_ecn(packet) == ECN_CONGESTED;
		packet += ENVELOPE;
		ip = inner;
	}
	if (is_marked && !ip_mark(packet, &ip))
		return;
	if (!merge_add(&incoming->merge, packet, &ip)) {
		deliver(device, &incoming->merge);
		merge_add(&incoming->merge, packet, &ip);
	}
}

static void receive(struct device *device, struct incoming *incoming, const uint8_t *message, int length, int64_t now)
{
	struct table *table = device->table;
	const struct message_header header = message_parse(message, length);
	if (header.type == MESSAGE_NONE) {
		const struct event event = {.kind = EVENT_HANDSHAKE, .address = incoming->from};
		if (is_for_python(device, incoming, message, length))
			device_tell(device, &event, message, (size_t)length);
		return;
	}
	struct session *session = table_session(table, header.index, now);
	if (!session || !window_is_new(session, header.number))
		return;
	int plain = cipher_open(incoming->cipher, session->receiving, message, length, incoming->opened);
	if (plain < 0)
		return;
	incoming->authentic += length;
	take(device, incoming, session, plain, now);
	/* From now on the next process skips this message. */
	held_order();
	window_add(session, header.number);
}

static int get_batch(int udp, struct incoming *incoming)
{
	struct iovec content = {incoming->batch, LONGEST_READ};
	incoming->read.msg_hdr = (struct msghdr){
		.msg_name = &incoming->from,
		.msg_namelen = sizeof incoming->from,
		.msg_iov = &content,
		.msg_iovlen = 1,
		.msg_control = incoming->control,
		.msg_controllen = sizeof incoming->control,
	};
	int count = recvmmsg(udp, &incoming->read, 1, MSG_DONTWAIT, NULL);
	incoming->read.msg_hdr.msg_iov = NULL;
	return count < 0 ? count : (int)incoming->read.msg_len;
}

/* Sets `ecn`, and returns the length of each datagram. */
static int read_options(struct incoming *incoming)
{
	struct msghdr message = {.msg_control = incoming->control, .msg_controllen = incoming->read.msg_hdr.msg_controllen};
	int each = (int)incoming->read.msg_len;
	incoming->ecn = 0;
	for (struct cmsghdr *c = CMSG_FIRSTHDR(&message); c; c = CMSG_NXTHDR(&message, c))
		if (c->cmsg_level == SOL_UDP && c->cmsg_type == UDP_GRO)
			memcpy(&each, CMSG_DATA(c), sizeof each);
		else if ((c->cmsg_level == SOL_IP && c->cmsg_type == IP_TOS) ||
			 (c->cmsg_level == SOL_IPV6 && c->cmsg_type == IPV6_TCLASS))
			/* One byte of IPv4, or a number of IPv6. Both have the mark in the first byte. */
			incoming->ecn = *CMSG_DATA(c) & ECN_CONGESTED;
	return each;
}

static void finish_batch(struct device *device, struct incoming *incoming)
{
	int length = (int)incoming->read.msg_len, each = read_options(incoming);
	int64_t now = device_now();
	incoming->moved = NONE;
	pthread_rwlock_rdlock(&device->lock);
	for (int at = 0; at < length; at += each)
		receive(device, incoming, incoming->batch + at, length - at < each ? length - at : each, now);
	pthread_rwlock_unlock(&device->lock);
	if (incoming->moved != NONE)
		device_locate(device, incoming->moved, &incoming->from, sizeof incoming->from);
	incoming->read.msg_len = 0;
	held_order();
}

struct incoming *incoming_open(struct device *device, void *memory)
{
	struct incoming *incoming = memory;
	incoming->cipher = cipher_new();
	incoming->reader = handshake_reader();
	deliver(device, &incoming->merge);
	if (incoming->read.msg_len)
		finish_batch(device, incoming);
	deliver(device, &incoming->merge);
	return incoming;
}

void incoming_close(struct incoming *incoming)
{
	cipher_free(incoming->cipher);
	EVP_MAC_CTX_free(incoming->reader);
}

struct received incoming_turn(struct device *device, struct incoming *incoming, bool is_light)
{
	int bytes = 0;
	bool is_drained = false;
	incoming->authentic = 0;
	for (int reads = 0; reads < TURN_READS && bytes < TURN_BYTES; reads++) {
		int length = get_batch(device->udp, incoming);
		if ((is_drained = length < 0 && errno == EAGAIN))
			break;
		/* Other errors belong to datagrams that were sent. */
		if (length <= 0)
			continue;
		bytes += length;
		finish_batch(device, incoming);
		if (is_light && !reads)
			deliver(device, &incoming->merge);
	}
	/* The kernel works longer on two frames than on one, so packets that are here go together. */
	deliver(device, &incoming->merge);
	return (struct received){incoming->authentic, is_drained};
}
