/* Units: up to 64 KiB of a TCP connection in one message, as the TUN device gives them. Only a path over TCP carries
 * datagrams of this length. It begins on the loopback device (docs/adr/0020). There a unit costs less than its packets: it is
 * encrypted and copied at once, and needs no checksums.
 *
 * The text of a message: the headers of VXLAN, the packet, zeros, and two bytes with the payload of each packet. Only a
 * peer that has offered to read units gets them (offer.h). */
#pragma once

#include "cipher.h"
#include "split.h"
#include "table.h"

enum { UNIT_BEFORE = MESSAGE_HEADER + ENVELOPE, UNIT_AFTER = 17 + MESSAGE_TAG, LONGEST_DATAGRAM = 65507 };

/* Payload of each packet. Otherwise one message could become 65,000 packets at the receiver. */
enum { LEAST_PAYLOAD = 256 };

/* Writes the text around the packet, which has room for UNIT_BEFORE bytes before it and UNIT_AFTER behind it. Returns the
 * length of the text, or 0 if the message would be too long. */
int unit_write(uint8_t *packet, int length, int size, const uint8_t *envelope);

/* The payload of each packet of a unit. */
int unit_size(const uint8_t *text, int length);
