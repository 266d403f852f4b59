/* From the TUN device to the peers. The kernel takes up to 64 datagrams at once and divides them (UDP_SEGMENT), which
 * costs a sixth of single calls. All of them but the last have the same length. */
#include "cipher.h"
#include "envelope.h"
#include "loop.h"
#include "split.h"

#include <errno.h>
#include <linux/virtio_net.h>
#include <netinet/udp.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/uio.h>
#include <unistd.h>

#ifndef UDP_SEGMENT
#define UDP_SEGMENT 103
#endif

enum {
	LONGEST_FRAME = 70000,
	IP_AT = sizeof(struct virtio_net_hdr),
	MOST_DATAGRAMS = 64,
	LONGEST_BATCH = 65000,
	MOST_AROUND = MESSAGE_HEADER + ENVELOPE + 15 + MESSAGE_TAG,
	/* Padding around a frame. The next process must find the frame at the same place. */
	UNIT_BEFORE = MESSAGE_HEADER + ENVELOPE,
	UNIT_AFTER = 17 + MESSAGE_TAG,
};

struct outgoing {
	struct cipher *cipher;
	uint32_t peer;
	union address to;
	int used;     /* bytes of `batch`. All of them are encrypted */
	int count;
	int each;     /* the length of the first datagram */
	bool is_full; /* the last datagram is shorter */
	int ecn;      /* of all packets */
	uint8_t batch[LONGEST_BATCH + LONGEST_FRAME];
	uint8_t *frame; /* from the TUN device. Its IP header begins with 0 when the frame is done */
	bool is_unit;	/* padding, as is `start` */
	/* A kill can end a read half-way, but only if a page of the frame is not in memory. */
	bool is_locked, is_whole;
	uint8_t start[IP_AT];
	uint8_t around[UNIT_BEFORE + LONGEST_FRAME + UNIT_AFTER];
};
_Static_assert(sizeof(struct outgoing) <= HELD_BYTES, "the table has room");

static size_t add_option(struct msghdr *message, size_t used, int level, int type, const void *value, size_t length)
{
	struct cmsghdr *option = (struct cmsghdr *)((char *)message->msg_control + used);
	option->cmsg_level = level;
	option->cmsg_type = type;
	option->cmsg_len = CMSG_LEN(length);
	memcpy(CMSG_DATA(option), value, length);
	return used + CMSG_SPACE(length);
}

static ssize_t put(int udp, const union address *to, uint8_t *bytes, size_t length, uint16_t each, int ecn)
{
	_Alignas(struct cmsghdr) char control[CMSG_SPACE(sizeof each) + CMSG_SPACE(sizeof ecn)] = {0};
	struct iovec content = {bytes, length};
	struct msghdr message = {
		.msg_name = (void *)to,
		.msg_namelen = to->any.sa_family == AF_INET6 ? sizeof to->v6 : sizeof to->v4,
		.msg_iov = &content,
		.msg_iovlen = 1,
		.msg_control = control,
	};
	size_t used = 0;
	if (length > each)
		used = add_option(&message, used, SOL_UDP, UDP_SEGMENT, &each, sizeof each);
	if (ecn) {
		bool is_v6 = to->any.sa_family == AF_INET6 && !IN6_IS_ADDR_V4MAPPED(&to->v6.sin6_addr);
		used = add_option(&message, used, is_v6 ? SOL_IPV6 : SOL_IP, is_v6 ? IPV6_TCLASS : IP_TOS, &ecn, sizeof ecn);
	}
	message.msg_controllen = used;
	/* A full socket drops datagrams. To wait would stop those that come in, too. */
	return sendmsg(udp, &message, MSG_DONTWAIT);
}

static void flush(const struct device *device, struct outgoing *o)
{
	int udp = device->udp, length = o->used, each = o->each;
	if (length && put(udp, &o->to, o->batch, (size_t)length, (uint16_t)each, o->ecn) < 0 && length > each && errno != EAGAIN)
		/* Some devices cannot divide datagrams. */
		for (int at = 0; at < length; at += each)
			put(udp, &o->to, o->batch + at, (size_t)(length - at < each ? length - at : each), (uint16_t)each,
			    o->ecn);
	o->used = o->count = 0;
	o->is_full = false;
	held_order();
}

/* An observer shall not see the exact length of a packet (5.4.6). */
static int padded(int length, int mtu)
{
	int full = (length + 15) & ~15;
	return full <= mtu ? full : length < mtu ? mtu : length;
}

static int seal(struct outgoing *o, struct session *session, uint8_t *message, int length)
{
	/* The number is in the table before its first use. So a next process never repeats it. */
	uint64_t number = __atomic_fetch_add(&session->sent, 1, __ATOMIC_SEQ_CST);
	length = cipher_seal(o->cipher, session->sending, session->remote, number, message, length);
	held_order();
	return length;
}

/* Encrypts the next packet behind those that wait to be sent. False at the end. */
static bool send_next(struct device *device, struct outgoing *o, struct split *split, struct session *session,
		      const uint8_t *envelope)
{
	int mtu = (int)device->table->mtu;
	if (o->is_full || o->count == MOST_DATAGRAMS || o->used + split_longest(split) + MOST_AROUND > LONGEST_BATCH)
		flush(device, o);
	uint8_t *message = o->batch + o->used;
	int before = envelope ? ENVELOPE : 0;
	int plain = split_next(split, message + MESSAGE_HEADER + before);
	if (!plain)
		return false;
	if (envelope)
		envelope_write(message + MESSAGE_HEADER, envelope, plain);
	plain += before;
	int full = padded(plain, mtu), length = MESSAGE_HEADER + full + MESSAGE_TAG;
	if (o->count && length > o->each) {
		flush(device, o);
		memmove(o->batch, message, (size_t)(MESSAGE_HEADER + plain));
		message = o->batch;
	}
	if (!o->count) {
		o->each = length;
		o->to = device->table->peers[session->peer].address;
	}
	memset(message + MESSAGE_HEADER + plain, 0, (size_t)(full - plain));
	o->used += seal(o, session, message, full);
	o->is_full = length < o->each;
	o->count++;
	return true;
}

/* Packets of the kernel to one peer have the same headers all the time. */
static void learn(struct peer *peer, const uint8_t *packet)
{
	uint8_t model[ENVELOPE];
	envelope_copy(model, packet);
	if (memcmp(model, peer->envelope, ENVELOPE))
		memcpy(peer->envelope, model, ENVELOPE);
}

static void keep_for_session(struct device *device, uint32_t peer, const uint8_t *frame, int length)
{
	struct table *table = device->table;
	uint32_t *count = &table->peers[peer].waiting;
	waiting_lock(&table->waiting);
	if (!*count)
		device_tell(device, &(struct event){.kind = EVENT_WAITING, .value = peer}, "", 0);
	if (*count < MOST_WAITING) {
		++*count;
		waiting_add(&table->waiting, peer, frame, (uint32_t)length, device_now());
	}
	waiting_unlock(&table->waiting);
}

static void send_frame(struct device *device, struct outgoing *outgoing, int length)
{
	struct split split;
	struct table *table = device->table;
	if (!split_begin(&split, outgoing->frame, length) || split_longest(&split) + MOST_AROUND > LONGEST_BATCH)
		return;
	struct ip ip;
	ip_parse(split.packet, split.length, &ip);
	uint32_t owner = table_owner(table, ip.destination, ip.is_v6);
	if (owner == NONE)
		return;
	int64_t now = device_now();
	struct peer *peer = &table->peers[owner];
	struct session *session = table_sending(table, owner, now);
	if (!session) {
		keep_for_session(device, owner, outgoing->frame, length);
		return;
	}

	const uint8_t *envelope = NULL;
	bool is_tunnel = envelope_is_likely(split.packet, &ip);
	if (is_tunnel && table_is_host(table, ip.source, ip.is_v6)) {
		if (envelope_is_here(split.packet, split.length))
			learn(peer, split.packet);
	} else if (peer->envelope[0])
		envelope = peer->envelope;
	else if (is_tunnel)
		/* The packet of a pod could have any source inside. */
		return;
	int ecn = ip_ecn(split.packet);
	if (outgoing->peer != owner || outgoing->ecn != ecn)
		flush(device, outgoing);
	outgoing->peer = owner;
	outgoing->ecn = ecn;
	int packets = 0;
	while (send_next(device, outgoing, &split, session, envelope))
		packets++;
	traffic_sent(&peer->traffic, packets, split.length, now);
}

static void finish_frame(struct device *device, struct outgoing *outgoing, int length)
{
	outgoing->is_whole = true;
	pthread_rwlock_rdlock(&device->lock);
	send_frame(device, outgoing, length);
	pthread_rwlock_unlock(&device->lock);
	outgoing->frame[IP_AT] = 0;
	held_order();
	outgoing->is_whole = false;
}

static void set_up(struct outgoing *outgoing)
{
	outgoing->cipher = cipher_new();
	outgoing->frame = outgoing->around + UNIT_BEFORE;
}

struct outgoing *outgoing_open(struct device *device, void *memory)
{
	struct outgoing *outgoing = memory;
	struct ip ip;
	set_up(outgoing);
	/* The peer drops the datagrams that it has already. */
	flush(device, outgoing);
	bool is_whole = outgoing->is_locked || outgoing->is_whole;
	if (is_whole && ip_parse(outgoing->frame + IP_AT, LONGEST_FRAME - IP_AT, &ip))
		finish_frame(device, outgoing, IP_AT + ip.length);
	flush(device, outgoing);
	outgoing->frame[IP_AT] = 0;
	outgoing->is_whole = false;
	outgoing->is_locked = !mlock(outgoing->frame, LONGEST_FRAME);
	return outgoing;
}

void outgoing_close(struct outgoing *outgoing)
{
	cipher_free(outgoing->cipher);
}

static uint32_t send_waiting(struct device *device, uint32_t peer)
{
	uint32_t count = 0, at = 0;
	/* malloc would keep these 200 KiB in the arena of each thread, and each key rotation brings new threads. */
	struct outgoing *outgoing = mmap(NULL, sizeof *outgoing, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
	if (outgoing == MAP_FAILED)
		abort();
	set_up(outgoing);
	for (const struct waiting_frame *frame; (frame = waiting_next(&device->table->waiting, peer, &at, device_now())); count++) {
		memcpy(outgoing->frame, frame->bytes, frame->length);
		send_frame(device, outgoing, (int)frame->length);
	}
	flush(device, outgoing);
	outgoing_close(outgoing);
	munmap(outgoing, sizeof *outgoing);
	return count;
}

uint32_t device_send_waiting(struct device *device, uint32_t peer)
{
	pthread_rwlock_rdlock(&device->lock);
	waiting_lock(&device->table->waiting);
	bool is_due = device->table->peers[peer].waiting && table_sending(device->table, peer, device_now());
	uint32_t count = is_due ? send_waiting(device, peer) : 0;
	/* If the session has just ended, the frames wait for the next one. */
	if (table_sending(device->table, peer, device_now()))
		device_discard(device, peer);
	waiting_unlock(&device->table->waiting);
	pthread_rwlock_unlock(&device->lock);
	return count;
}

int outgoing_turn(struct device *device, struct outgoing *outgoing, bool is_light)
{
	int bytes = 0;
	for (int reads = 0; reads < TURN_READS && bytes < TURN_BYTES; reads++) {
		ssize_t length = read(device->tun, outgoing->frame, LONGEST_FRAME);
		if (length <= 0) {
			if (!length || (errno != EAGAIN && errno != EINTR))
				bytes = -1;
			break;
		}
		bytes += (int)length;
		finish_frame(device, outgoing, (int)length);
		if (is_light && !reads)
			flush(device, outgoing);
	}
	/* Datagrams leave together only if their packets were already there together. */
	flush(device, outgoing);
	return bytes;
}
