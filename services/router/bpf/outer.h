/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* Adds and removes the outer headers of VXLAN, and keeps a lease on them for each peer.
 *
 * The normal path handles a packet twice: as itself, and as a tunnel packet. After a tunnel packet to or from a peer has
 * passed, the next ones skip that second pass for one lease. The inner packet still passes all rules.
 *
 * No connection is stored from a packet that used such a lease. Otherwise the two leases would add up.
 *
 * The entries are in `weave_flows`. Their keys have the protocol 0. */
#pragma once
#include "state.h"

#define TO_PEER (1 << 8)
#define FROM_PEER (2 << 8)
/* The VXLAN device merges full segments (GRO), which saves more than a lease. */
#define SMALL_BYTES 1000
/* In tc_index. It is odd, so it is no ticket. */
#define UNWRAPPED 1
/* A tunnel packet with at most this TTL is one of a pod (core/rules/short_ttl.py). */
#define SHORT_TTL 30

/* A tunnel packet can inherit mark, priority and DSCP, and the host may route and filter by them. The stored headers have the family. */
static __always_inline struct key key_to_peer(struct __sk_buff *skb, struct ethhdr *inner, __u16 class)
{
	struct key key = { .source = { skb->mark, skb->priority, inner->h_proto, class >> 10 }, .origin = TO_PEER };
	__builtin_memcpy(key.destination, inner->h_dest, 6);
	return key;
}

static __always_inline struct key key_from_peer(__u32 sender)
{
	return (struct key){ .source = { sender }, .origin = FROM_PEER };
}

/* Copies the lease with this key. Returns 0 if none runs. */
static __always_inline int is_leased(struct key *key, struct flow *lease, struct config *config)
{
	return recall(key, lease) && is_current(lease, config);
}

/* Puts the stored headers around a packet, in place of its Ethernet header. Returns TC_ACT_OK, or the verdict after a failure. */
static __always_inline int wrap(struct __sk_buff *skb, struct flow *flow, __u16 class)
{
	/* As in Linux, a mark of congestion stays inside. */
	__u8 ecn = (class & ECN_BITS) == ECN_BITS ? 2 : (class & ECN_BITS) >> 8;
	__u32 hash = bpf_get_hash_recalc(skb);
	/* The kernel refuses packets of a tunnel that the pod has made, and leaves them unchanged. */
	if (bpf_skb_adjust_room(skb, OUTER_BYTES, BPF_ADJ_ROOM_MAC,
				BPF_F_ADJ_ROOM_FIXED_GSO | BPF_F_ADJ_ROOM_ENCAP_L3_IPV4 | BPF_F_ADJ_ROOM_ENCAP_L4_UDP |
					BPF_F_ADJ_ROOM_ENCAP_L2(ETH_HLEN) | BPF_F_ADJ_ROOM_ENCAP_L2_ETH))
		return TC_ACT_UNSPEC;
	void *data = (void *)(long)skb->data;
	if (data + HEADER_BYTES > (void *)(long)skb->data_end)
		return TC_ACT_SHOT;
	__builtin_memcpy(data, flow->header, HEADER_BYTES);
	struct iphdr *ip = data + ETH_HLEN;
	struct udphdr *udp = (void *)(ip + 1);
	/* The stored checksum lacks the length and ECN (RFC 6040: the outer header has that of the inner one). */
	__u32 sum = ip->check;
	ip->tot_len = bpf_htons(skb->len - ETH_HLEN);
	ip->tos |= ecn;
	sum += ip->tot_len + bpf_htons(ecn);
	sum = (sum & 0xffff) + (sum >> 16);
	sum = (sum & 0xffff) + (sum >> 16);
	ip->check = ~sum;
	/* RFC 7348: the source port spreads connections over the paths of the network. Linux uses the same range. */
	hash ^= hash << 16;
	udp->source = bpf_htons((((__u64)hash * (60999 - 32768)) >> 32) + 32768);
	udp->len = bpf_htons(skb->len - ETH_HLEN - sizeof(*ip));
	udp->check = 0;
	return TC_ACT_OK;
}

/* Copies the headers of a tunnel packet for `wrap`. */
static __always_inline void copy_headers(struct flow *flow, void *data)
{
	struct iphdr *ip = (void *)(flow->header + ETH_HLEN);
	__builtin_memcpy(flow->header, data, HEADER_BYTES);
	ip->tos &= ~3;
	ip->tot_len = ip->check = ip->id = 0;
	ip->check = header_sum(ip);
}

/* Leaves the inner packet, behind an Ethernet header with these addresses. Returns 0, or -1 if the packet is spoiled. */
static __always_inline int unwrap(struct __sk_buff *skb, const __u8 *macs, __u16 protocol)
{
	__u64 family = protocol == bpf_htons(ETH_P_IPV6) ? DECAP_L3_IPV6 : 0;
	if (bpf_skb_adjust_room(skb, -OUTER_BYTES, BPF_ADJ_ROOM_MAC, BPF_F_ADJ_ROOM_FIXED_GSO | family))
		return -1;
	struct ethhdr *ethernet = (void *)(long)skb->data;
	if ((void *)(ethernet + 1) > (void *)(long)skb->data_end)
		return -1;
	__builtin_memcpy(ethernet, macs, 12);
	ethernet->h_proto = protocol;
	return 0;
}

/* The VXLAN device has a queue of its own, and an unwrapped packet would overtake those in it. So after one packet of a
 * connection has gone there, the next ones follow it until the device empties that queue. This is their bit in `note.queued`. */
static __always_inline __u64 queue_bit(const struct key *key)
{
	return 1ull << (spread(key) >> 58);
}

/* Gives a packet from a peer to the VXLAN device, as if that had removed the outer headers. */
static __always_inline int to_tunnel_device(struct __sk_buff *skb, struct flow *lease, struct ethhdr *inner)
{
	__builtin_memcpy(lease->macs, inner, 12);
	if (unwrap(skb, lease->macs, inner->h_proto))
		return TC_ACT_SHOT;
	skb->mark = lease->mark;
	skb->tc_index = UNWRAPPED;
	COUNT(unwrapped);
	return bpf_redirect(lease->device, BPF_F_INGRESS);
}
