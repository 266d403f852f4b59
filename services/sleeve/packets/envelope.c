#include "envelope.h"

enum {
	IP_UDP = 17,
	ICMPV6 = 58,
	TOS = 1,
	IP_LENGTH = 2,
	IP_NUMBER = 4,
	FRAGMENT = 6,
	IP_SUM = 10,
	UDP = 20,
	VXLAN = 28,
	SOURCE_MAC = 42,
	PROTOCOL = 48, /* the last field of the Ethernet header */
	WITH_ID = 0x08,
	DO_NOT_FRAGMENT = 0x4000,
};

uint16_t envelope_port = VXLAN_PORT;

bool envelope_is_here(const uint8_t *packet, int length)
{
	if (length < ENVELOPE + 20 || packet[0] != 0x45 || packet[9] != IP_UDP || get16(packet + FRAGMENT) & 0x3fff)
		return false;
	unsigned protocol = get16(packet + PROTOCOL);
	return get16(packet + UDP + 2) == envelope_port && packet[VXLAN] == WITH_ID && (protocol == 0x0800 || protocol == 0x86dd);
}

bool envelope_is_likely(const uint8_t *packet, const struct ip *ip)
{
	int protocol = ip->is_v6 ? packet[6] : packet[9];
	if (protocol == IP_UDP)
		return ip->length < ip->header + 4 || get16(packet + ip->header + 2) == envelope_port;
	/* IPv6 may have more headers before that of UDP. */
	return ip->is_v6 && protocol != IP_TCP && protocol != ICMPV6;
}

bool envelope_is_tagged(const uint8_t *packet)
{
	static const uint8_t tag[] = {0x0e, 0xee, 0xee, 0xef};
	return !memcmp(packet + SOURCE_MAC, tag, sizeof tag);
}

void envelope_copy(uint8_t *model, const uint8_t *packet)
{
	memcpy(model, packet, ENVELOPE);
	model[TOS] = 0;
	memset(model + IP_LENGTH, 0, 4);
	put16(model + FRAGMENT, DO_NOT_FRAGMENT);
	put16(model + IP_SUM, 0);
	/* The port would tell apart the connections, but WireGuard hides it. */
	put16(model + UDP, envelope_port);
	/* VXLAN over IPv4 needs no checksum (RFC 7348). */
	put32(model + UDP + 4, 0);
	put16(model + PROTOCOL, 0);
	/* The tag is only about this one packet. Peers take any other address. */
	if (envelope_is_tagged(model))
		model[SOURCE_MAC] = 0x02;
}

void envelope_write(uint8_t *start, const uint8_t *model, int length)
{
	const uint8_t *packet = start + ENVELOPE;
	bool is_v6 = packet[0] >> 4 == 6;
	memcpy(start, model, ENVELOPE);
	start[TOS] = (uint8_t)ip_ecn(packet);
	put16(start + IP_LENGTH, (unsigned)(ENVELOPE + length));
	put_sum(start + IP_SUM, (uint16_t)~ip_sum(start, UDP, 0));
	put16(start + UDP + 4, (unsigned)(ENVELOPE - UDP + length));
	put16(start + PROTOCOL, is_v6 ? 0x86dd : 0x0800);
}
