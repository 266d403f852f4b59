/* Types of messages that WireGuard of the kernel cannot read (cipher.h). A process says in the last byte of the padding of its
 * packets which of them it wants. The tag covers this byte, and WireGuard ignores padding. So other peers get none. */
#pragma once

#include "table.h"

/* The bits 1 and 2 are reserved: earlier builds offered AES-256-GCM with them. */
enum { OFFER_UNITS = 4, OFFER_AES = 8 };

/* The types that are useful on this processor, between this node and the address. */
uint8_t offer_for(const union address *address);

/* `length` counts the packet, and `padded` the padding, too. A packet without padding leaves the last offer as it is. */
void offer_write(uint8_t *text, int length, int padded, uint8_t offer);
void offer_read(const uint8_t *text, int length, int padded, uint8_t *offer);
