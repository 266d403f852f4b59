#include "merge.h"

#include "held.h"

#include <linux/virtio_net.h>

enum { LONGEST = 65535 };
_Static_assert(MERGE_BEFORE == sizeof(struct virtio_net_hdr), "the frame has room for the header");

static bool may_be_first(const uint8_t *packet, const struct ip *ip)
{
	if (!ip->tcp || ip->tcp == ip->length || packet[ip->header + 13] != TCP_ACK)
		return false;
	/* The kernel makes new checksums. A packet that was damaged must keep its wrong one. */
	int tcp = ip->length - ip->header;
	return ip_sum(packet + ip->header, tcp, ip_pseudo_sum(packet, ip->is_v6, tcp)) == 0xffff &&
	       (ip->is_v6 || ip_sum(packet, ip->header, 0) == 0xffff);
}

static bool same(const uint8_t *a, const uint8_t *b, int from, int to)
{
	return !memcmp(a + from, b + from, (size_t)(to - from));
}

static bool continues(const struct merge *merge, const uint8_t *packet, const struct ip *ip)
{
	const uint8_t *first = merge->frame + MERGE_BEFORE;
	int start = merge->start, payload = merge->length - merge->header;
	if (!merge->header || ip->tcp != merge->header || ip->is_v6 != merge->is_v6 || ip->header != start)
		return false;
	if (ip->length - ip->tcp > merge->size || ip->length == ip->tcp || merge->length + ip->length - ip->tcp > LONGEST)
		return false;
	/* All of the IP header except lengths, checksum, and the number that grows with each packet. */
	if (ip->is_v6) {
		if (!same(first, packet, 0, 4) || !same(first, packet, 6, 40))
			return false;
	} else {
		unsigned number = (unsigned)(payload / merge->size);
		if (!same(first, packet, 0, 2) || !same(first, packet, 6, 10) || !same(first, packet, 12, start))
			return false;
		if (get16(packet + 4) != (uint16_t)(get16(first + 4) + number))
			return false;
	}
	const uint8_t *tcp = packet + start, *old = first + start;
	if (get32(tcp + 4) != get32(old + 4) + (uint32_t)payload || (tcp[13] & ~TCP_PSH) != TCP_ACK)
		return false;
	/* Ports, acknowledgement, window and options. */
	if (!same(old, tcp, 0, 4) || !same(old, tcp, 8, 13) || !same(old, tcp, 14, 16) ||
	    !same(old, tcp, 18, merge->header - start))
		return false;
	int length = ip->length - start;
	return ip_sum(tcp, length, ip_pseudo_sum(packet, ip->is_v6, length)) == 0xffff;
}

bool merge_add(struct merge *merge, const uint8_t *packet, const struct ip *ip)
{
	uint8_t *merged = merge->frame + MERGE_BEFORE;
	if (!merge->length) {
		memcpy(merged, packet, (size_t)ip->length);
		merge->is_v6 = ip->is_v6;
		merge->start = ip->header;
		merge->header = may_be_first(packet, ip) ? ip->tcp : 0;
		merge->size = ip->length - ip->tcp;
		merge->has_several = false;
		held_order();
		merge->length = ip->length;
		return true;
	}
	if (!continues(merge, packet, ip))
		return false;
	int payload = ip->length - ip->tcp;
	uint8_t flags = packet[ip->header + 13];
	memcpy(merged + merge->length, packet + ip->tcp, (size_t)payload);
	merge->has_several = true;
	held_order();
	merge->length += payload;
	merged[merge->start + 13] |= flags;
	if (payload < merge->size || flags & TCP_PSH)
		merge->header = 0;
	return true;
}

/* Writes the struct virtio_net_hdr of a packet of TCP that the kernel divides, and the checksum that it expects then. */
static void describe(uint8_t *frame, const struct ip *ip, int size)
{
	uint8_t *packet = frame + MERGE_BEFORE;
	const struct virtio_net_hdr offload = {
		.flags = VIRTIO_NET_HDR_F_NEEDS_CSUM,
		.gso_type = ip->is_v6 ? VIRTIO_NET_HDR_GSO_TCPV6 : VIRTIO_NET_HDR_GSO_TCPV4,
		.hdr_len = (uint16_t)ip->tcp,
		.gso_size = (uint16_t)size,
		.csum_start = (uint16_t)ip->header,
		.csum_offset = 16,
	};
	put_sum(packet + ip->header + 16, ip_pseudo_sum(packet, ip->is_v6, ip->length - ip->header));
	memcpy(frame, &offload, MERGE_BEFORE);
}

int merge_frame(struct merge *merge, uint8_t **frame)
{
	uint8_t *packet = merge->frame + MERGE_BEFORE;
	int length = merge->length, start = merge->start;
	if (!length)
		return 0;
	memset(merge->frame, 0, MERGE_BEFORE);
	if (merge->has_several) {
		if (merge->is_v6) {
			put16(packet + 4, (unsigned)(length - 40));
		} else {
			put16(packet + 2, (unsigned)length);
			put_sum(packet + 10, 0);
			put_sum(packet + 10, (uint16_t)~ip_sum(packet, start, 0));
		}
		struct ip ip;
		if (ip_parse(packet, length, &ip))
			describe(merge->frame, &ip, merge->size);
	}
	*frame = merge->frame;
	return MERGE_BEFORE + length;
}

void merge_clear(struct merge *merge)
{
	merge->length = 0;
	held_order();
}
