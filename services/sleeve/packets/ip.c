#include "ip.h"

bool ip_parse(const uint8_t *packet, int available, struct ip *ip)
{
	if (available < 20)
		return false;
	int protocol;
	bool is_fragment = false;
	ip->is_v6 = packet[0] >> 4 == 6;
	if (ip->is_v6) {
		ip->header = 40;
		ip->length = 40 + get16(packet + 4);
		protocol = packet[6];
		ip->source = packet + 8;
		ip->destination = packet + 24;
	} else {
		ip->header = (packet[0] & 15) * 4;
		ip->length = get16(packet + 2);
		protocol = packet[9];
		is_fragment = get16(packet + 6) & 0x3fff;
		ip->source = packet + 12;
		ip->destination = packet + 16;
		if (packet[0] >> 4 != 4 || ip->header < 20)
			return false;
	}
	if (ip->length > available || ip->length < ip->header)
		return false;
	ip->tcp = 0;
	if (protocol == IP_TCP && !is_fragment && ip->length >= ip->header + 20) {
		int tcp = (packet[ip->header + 12] >> 4) * 4;
		if (tcp >= 20 && ip->header + tcp <= ip->length)
			ip->tcp = ip->header + tcp;
	}
	return true;
}

int ip_ecn(const uint8_t *packet)
{
	return (packet[0] >> 4 == 6 ? packet[1] >> 4 : packet[1]) & ECN_CONGESTED;
}

bool ip_mark(uint8_t *packet, const struct ip *ip)
{
	if (!ip_ecn(packet))
		return false;
	if (ip->is_v6) {
		packet[1] |= ECN_CONGESTED << 4;
		return true;
	}
	packet[1] |= ECN_CONGESTED;
	put_sum(packet + 10, 0);
	put_sum(packet + 10, (uint16_t)~ip_sum(packet, ip->header, 0));
	return true;
}

#ifdef __x86_64__
/* The loader chooses the widest vectors that the processor has. clang allows that only for a function without an earlier use. */
__attribute__((target_clones("avx512f", "avx2", "default")))
#endif
static uint16_t wide_sum(const uint8_t *bytes, int length, uint64_t sum)
{
	uint32_t word;
	for (; length >= 4; length -= 4, bytes += 4) {
		memcpy(&word, bytes, 4);
		sum += word;
	}
	word = 0;
	memcpy(&word, bytes, (size_t)length);
	sum += word;
	while (sum >> 16)
		sum = (sum & 0xffff) + (sum >> 16);
	return (uint16_t)sum;
}

uint16_t ip_sum(const uint8_t *bytes, int length, uint64_t sum)
{
	return wide_sum(bytes, length, sum);
}

uint16_t ip_pseudo_sum(const uint8_t *packet, bool is_v6, int tcp_length)
{
	const uint8_t rest[4] = {0, IP_TCP, (uint8_t)(tcp_length >> 8), (uint8_t)tcp_length};
	return ip_sum(is_v6 ? packet + 8 : packet + 12, is_v6 ? 32 : 8, ip_sum(rest, 4, 0));
}
