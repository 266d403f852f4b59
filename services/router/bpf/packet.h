/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* Reads and changes whole TCP and UDP packets. */
#pragma once
#include <linux/bpf.h>
#include <linux/if_ether.h>
#include <linux/in.h>
#include <linux/ip.h>
#include <linux/ipv6.h>
#include <linux/pkt_cls.h>
#include <linux/tcp.h>
#include <linux/udp.h>
#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>

/* Results of `parse` in place of a length. */
#define NORMAL_PATH 0u
#define CONNECTION_ENDS 0xfffffffeu
#define CONNECTION_RESET 0xffffffffu

enum { NOT_TRANSLATED, NEW_DESTINATION, NEW_SOURCE };

/* A bit that the numbers of TCP and UDP do not have. */
#define OF_IPV6 0x80
/* In the result of `class_and_hops`. */
#define ECN_BITS 0x300

/* `origin`: device << 8 | OF_IPV6 | protocol. The device is 0 for packets from tunnels. IPv4 addresses have one word. */
struct key {
	__u32 source[4], destination[4];
	__u16 source_port, destination_port;
	__u32 origin;
} __attribute__((aligned(8)));

/* A translation of one end of a connection: Services (DNAT), and their answers. */
struct translation {
	__u16 kind, port;
	__u32 address[4];
};

static __always_inline int differ(const void *a, const void *b, int words)
{
	const __u32 *x = a, *y = b;
	__u32 difference = 0;
#pragma unroll
	for (int i = 0; i < words; i++)
		difference |= x[i] ^ y[i];
	return difference != 0;
}

static __always_inline int macs_differ(const void *a, const void *b)
{
	return *(__u32 *)a != *(__u32 *)b || *(__u16 *)(a + 4) != *(__u16 *)(b + 4);
}

/* Fills the key of a TCP or UDP packet that is whole, has no options, and is valid for connection tracking. Checksums are left
 * to the receiver. `length` is that of the frame. Returns the length of the IP and transport headers. */
static __always_inline __u32 parse(struct ethhdr *ethernet, void *end, __u32 length, struct key *key)
{
	struct iphdr *ip = (void *)(ethernet + 1);
	struct ipv6hdr *ip6 = (void *)(ethernet + 1);
	struct tcphdr *tcp;
	struct udphdr *udp;
	__u32 headers;
	__u8 protocol;
	if ((void *)(ip + 1) > end)
		return NORMAL_PATH;
	length -= ETH_HLEN;
	if (ethernet->h_proto == bpf_htons(ETH_P_IP)) {
		if (*(__u8 *)ip != 0x45 || ip->ttl <= 2 || ip->frag_off & bpf_htons(0x3fff) || bpf_ntohs(ip->tot_len) != length)
			return NORMAL_PATH;
		key->source[0] = ip->saddr;
		key->destination[0] = ip->daddr;
		protocol = ip->protocol;
		headers = sizeof(*ip);
		tcp = (void *)(ip + 1);
	} else if (ethernet->h_proto == bpf_htons(ETH_P_IPV6)) {
		if ((void *)(ip6 + 1) > end || *(__u8 *)ip6 >> 4 != 6 || ip6->hop_limit <= 2 ||
		    bpf_ntohs(ip6->payload_len) + sizeof(*ip6) != length)
			return NORMAL_PATH;
		__builtin_memcpy(key->source, &ip6->saddr, 16);
		__builtin_memcpy(key->destination, &ip6->daddr, 16);
		protocol = ip6->nexthdr;
		headers = sizeof(*ip6);
		tcp = (void *)(ip6 + 1);
	} else
		return NORMAL_PATH;
	udp = (void *)tcp;
	if ((protocol != IPPROTO_TCP && protocol != IPPROTO_UDP) || (void *)(udp + 1) > end)
		return NORMAL_PATH;
	key->source_port = tcp->source;
	key->destination_port = tcp->dest;
	key->origin = headers == sizeof(*ip6) ? protocol | OF_IPV6 : protocol;
	if (protocol == IPPROTO_UDP)
		return bpf_ntohs(udp->len) + headers == length ? headers + sizeof(*udp) : NORMAL_PATH;
	/* Only here: the verifier of Linux 6.1 may have forgotten which protocol an earlier test was for. */
	if ((void *)(tcp + 1) > end)
		return NORMAL_PATH;
	/* Connection tracking must see these. Afterwards the ports may belong to another connection. */
	if (tcp->syn || tcp->fin || tcp->rst)
		return tcp->rst ? CONNECTION_RESET : CONNECTION_ENDS;
	headers += tcp->doff * 4;
	return tcp->ack && tcp->doff >= 5 && headers <= length ? headers : NORMAL_PATH;
}

/* The sum of an IPv4 header without options (RFC 1071). It is 0xffff if the header has the right checksum. */
static __always_inline __u16 header_sum(const struct iphdr *ip)
{
	const __u16 *words = (const void *)ip;
	__u32 sum = 0;
#pragma unroll
	for (int i = 0; i < 10; i++)
		sum += words[i];
	sum = (sum & 0xffff) + (sum >> 16);
	return (sum & 0xffff) + (sum >> 16);
}

static __always_inline int is_udp(const struct key *key)
{
	return (key->origin & (OF_IPV6 - 1)) == IPPROTO_UDP;
}

static __always_inline int is_whole(__u32 length)
{
	return length != NORMAL_PATH && length < CONNECTION_ENDS;
}

/* Traffic class (DSCP and ECN) and remaining hops. Rules may change them in each packet, and the programs do not. */
static __always_inline __u16 class_and_hops(struct ethhdr *ethernet)
{
	struct iphdr *ip = (void *)(ethernet + 1);
	struct ipv6hdr *ip6 = (void *)(ethernet + 1);
	if (ethernet->h_proto == bpf_htons(ETH_P_IP))
		return ip->tos << 8 | ip->ttl;
	return (bpf_ntohs(*(__be16 *)ip6) << 4 & 0xff00) | ip6->hop_limit;
}

static __always_inline void forward(struct __sk_buff *skb, struct ethhdr *ethernet)
{
	if (ethernet->h_proto == bpf_htons(ETH_P_IP)) {
		struct iphdr *ip = (void *)(ethernet + 1);
		/* RFC 1624: the checksum grows by as much as the TTL's word shrinks. */
		__u32 sum = ip->check + bpf_htons(0x0100);
		ip->check = sum + (sum >= 0xffff);
		ip->ttl--;
	} else {
		((struct ipv6hdr *)(ethernet + 1))->hop_limit--;
		/* Some devices give the sum of the whole packet. IPv6 has no checksum that keeps it the same. */
		bpf_csum_update(skb, ~bpf_htons(1));
	}
}

/* Writes the new address and port into the packet whose Ethernet header is at this offset. */
static __always_inline int translate(struct __sk_buff *skb, __u32 start, struct translation *to, struct key *key, int is_ipv6)
{
	int is_source = to->kind == NEW_SOURCE;
	__u32 transport = start + ETH_HLEN + (is_ipv6 ? 40 : 20), checksum = transport + (is_udp(key) ? 6 : 16);
	__u32 *before = is_source ? key->source : key->destination;
	__u32 place = start + (is_ipv6 ? (is_source ? 22 : 38) : (is_source ? 26 : 30));
	__u16 port_before = is_source ? key->source_port : key->destination_port, port = to->port;
	__u64 flags = is_udp(key) ? BPF_F_MARK_MANGLED_0 : 0;
	if (is_ipv6) {
		__s64 difference = bpf_csum_diff(before, 16, to->address, 16, 0);
		if (bpf_l4_csum_replace(skb, checksum, 0, difference, BPF_F_PSEUDO_HDR | flags))
			return -1;
		/* The call above subtracts it from the sum of the whole packet, which does not change. */
		bpf_csum_update(skb, difference);
	} else if (bpf_l4_csum_replace(skb, checksum, before[0], to->address[0], BPF_F_PSEUDO_HDR | flags | 4) ||
		   bpf_l3_csum_replace(skb, start + ETH_HLEN + 10, before[0], to->address[0], 4))
		return -1;
	if (bpf_l4_csum_replace(skb, checksum, port_before, port, flags | 2) ||
	    bpf_skb_store_bytes(skb, place, to->address, 4, 0) ||
	    (is_ipv6 && bpf_skb_store_bytes(skb, place + 4, to->address + 1, 12, 0)))
		return -1;
	return bpf_skb_store_bytes(skb, transport + (is_source ? 0 : 2), &port, 2, 0);
}

/* Stores what the node has translated between two states of a packet. Returns -1 if both ends have changed. */
static __always_inline int compare(struct key *before, struct key *after, struct translation *to)
{
	int source = differ(before->source, after->source, 4) || before->source_port != after->source_port;
	int destination = differ(before->destination, after->destination, 4) || before->destination_port != after->destination_port;
	if (before->origin != after->origin || (source && destination))
		return -1;
	if (source || destination) {
		to->kind = source ? NEW_SOURCE : NEW_DESTINATION;
		to->port = source ? after->source_port : after->destination_port;
		__builtin_memcpy(to->address, source ? after->source : after->destination, 16);
	}
	return 0;
}
