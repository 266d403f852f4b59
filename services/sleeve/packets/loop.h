/* The two directions of packets, as the loop (loop.c) uses them. One thread at a time may use each. */
#pragma once

#include "device.h"

/* A turn ends when nothing waits, or at one of these limits. Then the other direction has its turn. */
enum { TURN_READS = 64, TURN_BYTES = 1 << 20 };

struct outgoing *outgoing_new(void);
void outgoing_free(struct outgoing *outgoing);

/* Sends the packets that wait in the TUN device, and keeps none. Returns their bytes, or -1 if the device is gone. */
int outgoing_turn(struct device *device, struct outgoing *outgoing);

/* Erases the copy of the last key (cipher.h). */
void outgoing_forget(struct outgoing *outgoing);

struct incoming *incoming_new(void);
void incoming_free(struct incoming *incoming);
void incoming_forget(struct incoming *incoming);

struct received {
	int bytes;	 /* of authentic messages */
	bool is_drained; /* no more datagrams wait */
};

/* Delivers the datagrams that wait in the socket, and keeps none. */
struct received incoming_turn(struct device *device, struct incoming *incoming);
