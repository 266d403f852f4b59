/* The two directions of packets, as the loop (loop.c) uses them. One thread at a time may use each. */
#pragma once

#include "device.h"

/* A turn ends when nothing waits, or at one of these limits. Then the other direction has its turn. */
enum { TURN_READS = 64, TURN_BYTES = 1 << 20 };

/* `memory`: HELD_BYTES, all zero or those of an earlier process. Sends the packets that it has left (held.h). */
struct outgoing *outgoing_open(struct device *device, void *memory);
void outgoing_close(struct outgoing *outgoing);

/* Sends the packets that wait in the TUN device, and keeps none. Returns their bytes, or -1 if the device is gone.
 * `is_light`: the first packet leaves before the next read (pace.h). */
int outgoing_turn(struct device *device, struct outgoing *outgoing, bool is_light);

struct incoming *incoming_open(struct device *device, void *memory);
void incoming_close(struct incoming *incoming);

struct received {
	int bytes;	 /* of authentic messages */
	bool is_drained; /* no more datagrams wait */
};

/* Delivers the datagrams that wait in the socket, and keeps none. */
struct received incoming_turn(struct device *device, struct incoming *incoming, bool is_light);
