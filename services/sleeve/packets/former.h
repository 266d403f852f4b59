/* Reads the two private message types of release 7e9261b2. Nothing writes them. Delete this with the upgrade from that release.
 *
 * That release offers these types in the last byte of its padding, and its peer remembers the offer for the session. Sessions
 * outlive an upgrade. So the peer keeps sending them until it gets a packet with WireGuard's padding, which is zeros. */
#pragma once

#include "cipher.h"
#include "envelope.h"

/* MESSAGE_AES has one packet. MESSAGE_UNIT has the VXLAN headers, a GSO packet of TCP, zeros, and two bytes with the GSO size. */
enum { MESSAGE_UNIT = 5, MESSAGE_AES = 6 };

/* The room around a frame in struct outgoing, whose layout both releases share. */
enum { UNIT_BEFORE = MESSAGE_HEADER + ENVELOPE, UNIT_AFTER = 17 + MESSAGE_TAG };

/* The lowest GSO size. Otherwise one message could become 65,000 packets. */
enum { LEAST_PAYLOAD = 256 };

/* Decrypts `length` bytes of AES-256-OCB, which the tag follows. `key`: that of the session. False if they are forged. */
bool former_open(uint32_t type, const uint8_t *key, const uint8_t nonce[12], const uint8_t *sealed, int length, uint8_t *text);
