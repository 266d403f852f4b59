/* The reverse of split.h: packets of one TCP connection in a row become one, so that the kernel handles them at once.
 * Only packets that split.c would make again are merged. */
#pragma once

#include "ip.h"

enum { MERGE_BEFORE = 10 }; /* the struct virtio_net_hdr */

struct merge {
	uint8_t frame[MERGE_BEFORE + 65536];
	int length;	/* 0: there is no packet */
	int header;	/* of IP and TCP; 0: nothing can follow */
	int start;	/* of the TCP header */
	int size;	/* payload of the first packet */
	bool is_v6;
	bool has_several;
};

/* Adds a packet. False if it does not continue the others: then take these first. */
bool merge_add(struct merge *merge, const uint8_t *packet, const struct ip *ip);

/* The frame for the TUN device. Returns its length, or 0 if there is none. The next process may repeat this call
 * (held.h). merge_clear must follow before the next packet. */
int merge_frame(struct merge *merge, uint8_t **frame);
void merge_clear(struct merge *merge);
