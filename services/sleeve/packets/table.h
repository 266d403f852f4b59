/* All that the loops know of peers and sessions. It has no pointers, so that the router can keep it in memory that
 * outlives the process: the next process continues with the same sessions, and no packet is lost. */
#pragma once

#include "envelope.h"
#include "held.h"
#include "waiting.h"

#include <netinet/in.h>
#include <stdbool.h>
#include <stdint.h>

enum {
	TABLE_VERSION = 3,
	PLACES = 8192, /* of sessions: core/indices.py has the same number */
	PEERS = 2048,
	RANGES = 16384,
	HOSTS = 4,
	KEY = 32,
	TIMESTAMP = 12,
	WINDOW = 2048, /* packets that may overtake each other (RFC 6479) */
};
/* Not in the enum: from GCC 13 on, it would make all its constants unsigned. */
#define NONE 0xffffffffu

union address {
	struct sockaddr any;
	struct sockaddr_in v4;
	struct sockaddr_in6 v6;
};

struct session {
	uint32_t index; /* in packets from the peer; its low bits are the place */
	uint32_t remote;
	uint32_t peer;
	uint8_t is_open, is_initiator, is_heard;
	uint8_t offer; /* padding */
	int64_t born;
	uint64_t sent; /* the number of the next packet, never used twice */
	uint64_t newest;
	uint64_t seen[WINDOW / 64];
	uint8_t sending[KEY], receiving[KEY];
};

/* Times are those of the monotonic clock in nanoseconds; 0: never. Python reads this struct as eight numbers. */
struct traffic {
	uint64_t sent, received, sent_bytes, received_bytes;
	int64_t last_sent;
	int64_t unanswered;	/* the first data packet since the last packet from the peer */
	int64_t unacknowledged; /* the first data packet since the last packet to the peer */
	int64_t last_received;
};

struct peer {
	uint8_t key[KEY];
	union address address;
	uint32_t session; /* the place of the one to send in, or NONE */
	uint32_t waiting; /* frames that needed a session. `waiting` of the table has no more than these */
	struct traffic traffic;
	uint8_t envelope[ENVELOPE]; /* the headers of VXLAN to this peer; zeros: not known yet */
	uint8_t greeted[TIMESTAMP]; /* the highest timestamp of its handshakes. An earlier one is repeated */
};

/* Addresses of pods that belong to one peer. IPv4 addresses are written as ::ffff:a.b.c.d. */
struct range {
	uint8_t first[16], last[16];
	uint32_t peer;
};

struct table {
	uint32_t version;
	uint32_t mtu; /* of the TUN device */
	/* The addresses of this node's tunnels, written as those of ranges. */
	uint32_t host_count;
	uint8_t hosts[HOSTS][16];
	double epoch; /* the Unix time at which the monotonic clock was zero, as the first process saw it */
	uint8_t private_key[KEY];
	/* Places from here on were never used, so their memory does not exist yet. */
	uint32_t peers_end, sessions_end;
	uint32_t range_count;
	struct range ranges[RANGES]; /* sorted, without overlaps */
	struct peer peers[PEERS];
	struct session sessions[PLACES];
	struct held held;
	struct waiting waiting;
};

/* The peer that has this address, or NONE. */
uint32_t table_owner(const struct table *table, const uint8_t *address, bool is_v6);

/* Whether tunnels of this node have this address. */
bool table_is_host(const struct table *table, const uint8_t *address, bool is_v6);

/* The open session with this index, or NULL if there is none or it is too old. */
struct session *table_session(struct table *table, uint32_t index, int64_t now);

/* The session in which packets to the peer are sent, or NULL. */
struct session *table_sending(struct table *table, uint32_t peer, int64_t now);

/* Whether this is the first packet with that number. Numbers far below the newest one count as repeated. */
bool window_is_new(const struct session *session, uint64_t number);
void window_add(struct session *session, uint64_t number);

/* Counts a packet of that many bytes; 0: an empty one. */
void traffic_sent(struct traffic *traffic, int packets, int bytes, int64_t now);
void traffic_received(struct traffic *traffic, int packets, int bytes, int64_t now);
