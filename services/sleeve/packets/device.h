/* The library's interface to Python (packet_loops.py). One thread runs `device_carry_packets`; all other calls may come at any time. */
#pragma once

#include "table.h"

#include <pthread.h>

struct device {
	struct table *table;
	int tun; /* does not block */
	int udp, events;
	uint8_t codes[KEY]; /* the key of the codes in handshakes with this node */
	int cookies;	    /* that other nodes may still send: one for each handshake message to them */
	pthread_rwlock_t lock; /* a loop holds it for each batch */
};

/* What a loop tells Python: one datagram on the socket `events`, and after this struct the message. */
enum event_kind {
	EVENT_HANDSHAKE = 1, /* a message for the core. `address`: its sender */
	EVENT_WAITING,	     /* frames begin to wait for a session. `value`: the peer */
	EVENT_FIRST,	     /* the first packet of a session. `value`: its index */
};

struct event {
	uint32_t kind, value;
	union address address;
};

/* A session that an earlier process has left. */
struct left {
	uint32_t index, remote, peer, is_initiator, is_current, unused;
	int64_t born;
};

enum { MOST_WAITING = 128 };

int64_t device_now(void);

/* False if the socket is full. */
bool device_tell(const struct device *device, const struct event *event, const void *content, size_t length);

/* The address that datagrams to the peer go to. */
void device_locate(struct device *device, uint32_t peer, const void *address, uint32_t length);

/* Returns when the TUN device is gone. */
void device_carry_packets(struct device *device);

/* Sends the frames that waited for a session with the peer. Returns their number. */
uint32_t device_send_waiting(struct device *device, uint32_t peer);

/* Drops these frames. */
void device_discard(struct device *device, uint32_t peer);
