/* VXLAN without the kernel's VXLAN device. A TUN device takes packets in VXLAN one by one, but up to 64 KiB of a TCP
 * connection without it. So the router sends packets of pods to the TUN device as they are, and the loops add and remove
 * the headers of VXLAN. Other nodes see no difference.
 *
 * This is only for IPv4, whose reverse path filter the router can make loose. firewalld has a strict one for IPv6, so
 * these packets must come and go through one device, that of VXLAN. */
#pragma once

#include "ip.h"

enum { ENVELOPE = 50, VXLAN_PORT = 6784 }; /* headers of IPv4, UDP, VXLAN and Ethernet */

/* VXLAN_PORT, unless the process sets another one before the loops start. */
extern uint16_t envelope_port;

/* Whether the packet has these headers, and an IP packet behind them. Pods may send such packets, too, but not from or
 * to the address of a tunnel. */
bool envelope_is_here(const uint8_t *packet, int length);

/* Whether another node may take the packet for one of a tunnel of any family. */
bool envelope_is_likely(const uint8_t *packet, const struct ip *ip);

/* Whether these headers say that the packet inside is no answer (weave_model/openings.py). */
bool envelope_is_tagged(const uint8_t *packet);

/* The headers without what differs from packet to packet. The kernel's own packets to a peer are the model. */
void envelope_copy(uint8_t *model, const uint8_t *packet);

/* Puts headers before a packet of this length, which is at `start` + ENVELOPE. */
void envelope_write(uint8_t *start, const uint8_t *model, int length);
