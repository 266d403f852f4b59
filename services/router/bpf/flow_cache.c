// SPDX-License-Identifier: GPL-2.0-only OR MIT
/* Sends packets of known connections straight to their pod or to the network device.
 *
 * The kernel's normal path decides about each connection: firewall rules, policies, routes. After it has accepted a
 * packet, these programs store how the packet left. For 100 ms they treat packets of the same connection alike. Then one
 * packet takes the normal path again. So a change of any rule takes effect after 100 ms, without any work here.
 *
 * A packet between two pods meets these programs, with the device and the direction that each is attached to:
 *
 *     weave_from_pod     host end of a pod, in      known: sends the packet on; unknown: notes it
 *     weave_to_tunnel    VXLAN device, out          compares the packet with the note, or adds the header of an outer lease
 *     weave_to_wire      network device, out        stores the connection with the header that VXLAN has written
 *     weave_from_wire    network device, in         known: removes the header and gives the packet to the pod
 *     weave_from_peer    VXLAN device, in           renews the outer lease for the sender
 *     weave_to_pod       host end of a pod, out     stores the connection
 *
 * Packets of other connections pass the rules, but skip them as tunnel packets while their peer has an outer lease (outer.h).
 *
 * With `direct`, IPv4 has no tunnel. weave_to_wire then stores only the MAC addresses, and weave_from_wire treats a packet
 * like one of a local pod.
 *
 * docs/adr/0022 gives the reasons. Only IPv4 carries tunnels here. Inside, both families pass. */
#include "admission.h"
#include "arrival.h"
#include "outer.h"

/* One in so many packets of an unknown connection ignores the outer lease of its sender, so that the connection can be stored. */
#define ONE_IN 16

/* Came inside IPsec. A stored connection would also let in packets that IPsec has not checked. */
static __always_inline int is_decrypted(struct __sk_buff *skb)
{
	struct bpf_xfrm_state state;
	return bpf_skb_get_xfrm_state(skb, 0, &state, sizeof(state), 0) == 0;
}

enum knowledge { UNKNOWN, STALE, KNOWN };

static __always_inline enum knowledge look_up(struct key *key, struct flow *flow, struct config *config)
{
	if (!recall(key, flow)) {
		COUNT(missed);
		return UNKNOWN;
	}
	if (is_current(flow, config))
		return KNOWN;
	COUNT(stale);
	return STALE;
}

/* The size of the IP packets that a device makes of this one, or more. */
static __always_inline __u32 segment_size(struct __sk_buff *skb, __u32 headers, const int is_wire)
{
	/* Read once: the verifier loses the bounds otherwise. */
	__u32 segments = skb->gso_segs, segment = skb->gso_size, length = skb->len - ETH_HLEN;
	asm volatile("" : "+r"(segments), "+r"(segment), "+r"(length));
	/* virtio does not count the segments that it receives. */
	return (segments || is_wire) && segment && is_whole(headers) ? segment + headers : length;
}

static __always_inline int fits(struct __sk_buff *skb, struct flow *flow, __u32 size)
{
	return size <= flow->mtu && (flow->way != BY_TUNNEL || skb->len - ETH_HLEN <= MAX_BYTES - OUTER_BYTES);
}

static __always_inline int to_peer(struct __sk_buff *skb, struct flow *flow)
{
	skb->priority = flow->priority;
	skb->mark = flow->mark;
	return bpf_redirect(flow->device, 0);
}

/* Handles a packet without a tunnel header, from a pod or from a direct path. */
static __always_inline int from_device(struct __sk_buff *skb, const int is_wire)
{
	void *data = (void *)(long)skb->data, *end = (void *)(long)skb->data_end;
	struct ethhdr *ethernet = data;
	struct config *config = only(&weave_config);
	struct key key = {};
	__u32 headers;
	/* The kernel has taken a VLAN tag out of the frame, and a device would add it again. */
	if (skb->pkt_type || skb->vlan_present || !config || !(headers = parse(ethernet, end, skb->len, &key)))
		return TC_ACT_UNSPEC;
	key.origin |= skb->ifindex << 8;
	if (headers == CONNECTION_ENDS)
		forget(&key);
	if (headers == CONNECTION_RESET)
		report_reset(&key);
	if (!is_whole(headers) || !config->is_on)
		return TC_ACT_UNSPEC;
	struct flow flow;
	__u16 class = class_and_hops(ethernet);
	if (look_up(&key, &flow, config) != KNOWN) {
		struct note *note = only(&weave_note);
		if (note) {
			note->sent = key;
			note->stage = SENT_BY_POD;
			note->epoch = config->epoch;
			/* A rule may hold a packet back until another one is noted. Other packets have the number 0. */
			skb->tc_index = note->number = bpf_get_prandom_u32() | 1;
			note->class_and_hops = class;
			__builtin_memcpy(note->source_mac, ethernet->h_source, 6);
		}
		return TC_ACT_UNSPEC;
	}
	if (macs_differ(ethernet->h_source, flow.source_mac) || flow.class_and_hops != (class & ~ECN_BITS))
		return TC_ACT_UNSPEC;
	__u32 size = segment_size(skb, headers, is_wire);
	if (!fits(skb, &flow, size))
		return TC_ACT_UNSPEC;
	/* The wire may carry more than the pod can take. GRO may have chained datagrams that each keep their header. */
	if (is_wire && (flow.way != TO_POD || size > config->direct_mtu || (is_udp(&key) && skb->gso_size)))
		return TC_ACT_UNSPEC;
	int is_ipv6 = ethernet->h_proto == bpf_htons(ETH_P_IPV6);
	if (flow.way != BY_TUNNEL) {
		forward(skb, ethernet);
		__builtin_memcpy(ethernet, flow.macs, 12);
		if (flow.translation.kind && translate(skb, 0, &flow.translation, &key, is_ipv6))
			return TC_ACT_SHOT;
		if (flow.way == DIRECT) {
			COUNT(sent);
			return to_peer(skb, &flow);
		}
		if (is_wire)
			COUNT(received);
		else
			COUNT(local);
		return bpf_redirect_peer(flow.device, 0);
	}
	int failure = wrap(skb, &flow, class);
	if (failure)
		return failure;
	data = (void *)(long)skb->data;
	if (data + HEADER_BYTES + sizeof(struct iphdr) > (void *)(long)skb->data_end)
		return TC_ACT_SHOT;
	forward(skb, data + OUTER_BYTES);
	if (flow.translation.kind && translate(skb, OUTER_BYTES, &flow.translation, &key, is_ipv6))
		return TC_ACT_SHOT;
	COUNT(sent);
	return to_peer(skb, &flow);
}

SEC("tc") int weave_from_pod(struct __sk_buff *skb)
{
	return from_device(skb, 0);
}

SEC("tc") int weave_from_wire(struct __sk_buff *skb)
{
	void *data = (void *)(long)skb->data, *end = (void *)(long)skb->data_end;
	struct ethhdr *ethernet = data;
	struct iphdr *ip = (void *)(ethernet + 1);
	struct udphdr *udp = (void *)(ip + 1);
	__u32 *vxlan = (void *)(udp + 1);
	struct ethhdr *inner = (void *)(vxlan + 2);
	struct key key = {};
	__u32 headers;
	struct config *config = only(&weave_config);
	struct note *note = only(&weave_note);
	if (skb->pkt_type || !note || !config || !config->is_on || (void *)(ip + 1) > end || ethernet->h_proto != bpf_htons(ETH_P_IP))
		return TC_ACT_UNSPEC;
	if (config->direct_mtu && ip->daddr != config->own_address)
		return is_decrypted(skb) ? TC_ACT_UNSPEC : from_device(skb, 1);
	if ((void *)(inner + 1) + 28 > end || ip->protocol != IPPROTO_UDP || *(__u8 *)ip != 0x45 || udp->dest != config->tunnel_port ||
	    ip->frag_off & bpf_htons(0x3fff))
		return TC_ACT_UNSPEC;
	/* Until its connection is known, this packet may be of any. */
	__u64 queued = note->queued;
	note->queued = ~0ull;
	/* Between nodes in one kernel, it still has the number that its sender gave it. */
	skb->tc_index = 0;
	/* The tunnel device handles congestion marks and checksums. A packet of a VLAN belongs to another device. */
	if (ip->daddr != config->own_address || (ip->tos & 3) == 3 || udp->check || (skb->vlan_present && skb->vlan_tci & VLAN_NUMBER))
		return TC_ACT_UNSPEC;
	if (ip->ttl <= SHORT_TTL || vxlan[0] != bpf_htonl(VXLAN_HAS_VNI) || vxlan[1] != config->vni || macs_differ(inner->h_dest, config->tunnel_mac))
		return TC_ACT_UNSPEC;
	__u32 sender = ip->saddr, length = skb->len - ETH_HLEN;
	if (bpf_ntohs(ip->tot_len) != length || bpf_ntohs(udp->len) + sizeof(*ip) != length || header_sum(ip) != 0xffff)
		return TC_ACT_UNSPEC;
	struct peer *peer = bpf_map_lookup_elem(&weave_peers, &sender);
	__u16 protocol = inner->h_proto;
	int is_ipv6 = protocol == bpf_htons(ETH_P_IPV6);
	if (is_ipv6 && !config->unwraps_ipv6)
		return TC_ACT_UNSPEC;
	/* The host may refuse a peer's address at all other devices (rp_filter). */
	if (!peer || peer->device != skb->ifindex || !(headers = parse(inner, end, skb->len - OUTER_BYTES, &key)))
		return TC_ACT_UNSPEC;
	note->queued = queued | queue_bit(&key);
	struct flow flow;
	enum knowledge known = UNKNOWN;
	__u16 class = class_and_hops(inner);
	if (is_whole(headers))
		known = look_up(&key, &flow, config);
	else if (bpf_map_lookup_elem(&weave_flows, &key))
		bpf_map_delete_elem(&weave_flows, &key);
	if (known != KNOWN) {
		if (is_decrypted(skb))
			return TC_ACT_UNSPEC;
		struct key from = key_from_peer(sender);
		if (known == UNKNOWN && (!is_whole(headers) || bpf_get_prandom_u32() % ONE_IN) && is_leased(&from, &flow, config)) {
			/* A GSO packet would stay marked as one of a tunnel. */
			if (skb->gso_size || skb->len > SMALL_BYTES || queued & queue_bit(&key))
				return TC_ACT_UNSPEC;
			note->queued = queued;
			return to_tunnel_device(skb, &flow, inner);
		}
		struct arrival arrival = { .key = key, .sender = sender, .epoch = config->epoch, .class_and_hops = class };
		arrival.sample = sample(skb, OUTER_BYTES, &key);
		skb->tc_index = remember_arrival(&arrival);
		return TC_ACT_UNSPEC;
	}
	/* The normal path fragments a packet that is too large for its pod, or sends an ICMP error. */
	if ((skb->gso_size ? skb->gso_size + headers : length - OUTER_BYTES) > flow.mtu)
		return TC_ACT_UNSPEC;
	/* Several datagrams in one packet would keep the marks of the tunnel, and the pod could not divide them. */
	if (flow.sender != sender || flow.class_and_hops != (class & ~ECN_BITS) || (is_udp(&key) && skb->gso_size))
		return TC_ACT_UNSPEC;
	note->queued = queued;
	forward(skb, inner);
	if (unwrap(skb, flow.macs, protocol) || (flow.translation.kind && translate(skb, 0, &flow.translation, &key, is_ipv6)))
		return TC_ACT_SHOT;
	COUNT(received);
	return bpf_redirect_peer(flow.device, 0);
}

/* Runs for each packet from the tunnel. One with a ticket has passed the whole normal path as a tunnel packet. */
SEC("tc") int weave_from_peer(struct __sk_buff *skb)
{
	struct note *note = only(&weave_note);
	struct arrival before;
	if (!note || skb->tc_index == UNWRAPPED)
		return TC_ACT_UNSPEC;
	/* The device empties its queue before this processor takes further packets from the network. */
	note->queued = 0;
	/* A redirect to this device would keep the mark that the host has given to the tunnel packet, but not the priority. */
	if (skb->priority || !recall_arrival(skb->tc_index, &before) || before.sample != sample(skb, 0, &before.key))
		return TC_ACT_UNSPEC;
	struct config *config = only(&weave_config);
	struct key from = key_from_peer(before.sender);
	struct flow lease;
	if (!config || is_leased(&from, &lease, config))
		return TC_ACT_UNSPEC;
	lease = (struct flow){ .epoch = before.epoch, .device = skb->ifindex, .mark = skb->mark };
	lease.expires_ns = bpf_ktime_get_ns() + config->lease_ns;
	store(&from, &lease);
	return TC_ACT_UNSPEC;
}

/* Parses a packet that leaves the node into the note, with the key that a pod's program would give it. Returns what `parse` does.
 * `is_noted`: the connection of the noted packet may be stored, because this is that packet and the rules have accepted it. */
static __always_inline __u32 leaves(struct __sk_buff *skb, struct note *note, int *is_noted)
{
	void *data = (void *)(long)skb->data, *end = (void *)(long)skb->data_end;
	struct key key = {};
	__u32 is_accepted = skb->mark & ACCEPTED, origin = skb->ingress_ifindex, stage = note->stage;
	__u32 headers = parse(data, end, skb->len, &key);
	skb->mark &= ~ACCEPTED;
	note->stage = NOTHING_NOTED;
	key.origin |= origin << 8;
	note->left = key;
	/* A translated source is not stored. */
	*is_noted = is_accepted && stage == SENT_BY_POD && skb->tc_index == note->number && is_whole(headers) &&
		    class_and_hops(data) == note->class_and_hops - 1 && key.origin == note->sent.origin &&
		    !differ(key.source, note->sent.source, 4) && key.source_port == note->sent.source_port;
	return headers;
}

SEC("tc") int weave_to_tunnel(struct __sk_buff *skb)
{
	struct note *note = only(&weave_note);
	struct config *config = only(&weave_config);
	int is_noted;
	if (!note || !config)
		return TC_ACT_UNSPEC;
	__u32 headers = leaves(skb, note, &is_noted);
	/* A node in the same kernel would take the ticket of a relayed packet for one of its own. */
	skb->tc_index = 0;
	struct ethhdr *ethernet = (void *)(long)skb->data;
	/* Rules may judge a tunnel packet of the node's own programs by their socket. */
	if (!headers || !config->is_on || !skb->ingress_ifindex || (void *)(ethernet + 1) + 20 > (void *)(long)skb->data_end)
		return TC_ACT_UNSPEC;
	__u16 class = class_and_hops(ethernet);
	struct key to = key_to_peer(skb, ethernet, class);
	struct flow lease;
	/* GRO may have chained datagrams that each keep their header. */
	if (is_leased(&to, &lease, config) && fits(skb, &lease, segment_size(skb, headers, 0)) &&
	    !(is_udp(&note->left) && skb->gso_size) && !(is_noted && is_admitted(&note->sent))) {
		int failure = wrap(skb, &lease, class);
		if (failure)
			return failure;
		COUNT(wrapped);
		return to_peer(skb, &lease);
	}
	note->peer = to;
	note->stage = is_noted ? FOR_CONNECTION : FOR_LEASE;
	if (!is_noted)
		note->epoch = config->epoch;
	return TC_ACT_UNSPEC;
}

/* Completes a flow with the way of the noted packet, which leaves through this network device. */
static __always_inline void set_way(struct __sk_buff *skb, struct note *note, struct config *config, struct flow *flow)
{
	flow->expires_ns = bpf_ktime_get_ns() + config->lease_ns;
	flow->epoch = note->epoch;
	flow->device = skb->ifindex;
	flow->priority = skb->priority;
	flow->mark = skb->mark;
}

static __always_inline void store_sent(struct note *note, struct flow *flow)
{
	flow->class_and_hops = note->class_and_hops & ~ECN_BITS;
	__builtin_memcpy(flow->source_mac, note->source_mac, 6);
	if (is_admitted(&note->sent) && !compare(&note->sent, &note->left, &flow->translation)) {
		store(&note->sent, flow);
		COUNT(learned);
	}
}

SEC("tc") int weave_to_wire(struct __sk_buff *skb)
{
	struct note *note = only(&weave_note);
	struct config *config = only(&weave_config);
	struct key key = {};
	if (!note || !config)
		return TC_ACT_UNSPEC;
	if (config->direct_mtu && skb->mark & ACCEPTED && skb->ingress_ifindex) {
		struct flow flow = { .way = DIRECT, .mtu = config->direct_mtu };
		int is_noted;
		leaves(skb, note, &is_noted);
		if (is_noted && !skb->vlan_present && !bpf_skb_load_bytes(skb, 0, flow.macs, 12)) {
			set_way(skb, note, config, &flow);
			store_sent(note, &flow);
		}
		return TC_ACT_UNSPEC;
	}
	__u32 stage = note->stage;
	if (stage < FOR_LEASE)
		return TC_ACT_UNSPEC;
	note->stage = NOTHING_NOTED;
	void *data = (void *)(long)skb->data, *end = (void *)(long)skb->data_end;
	struct ethhdr *ethernet = data;
	struct iphdr *ip = (void *)(ethernet + 1);
	struct udphdr *udp = (void *)(ip + 1);
	struct ethhdr *inner = (void *)udp + 16;
	/* Only the VXLAN device writes a checksum. A rule may have dropped the noted packet, and this may be one of the programs. */
	if ((void *)(inner + 1) > end || ethernet->h_proto != bpf_htons(ETH_P_IP) || *(__u8 *)ip != 0x45 || ip->protocol != IPPROTO_UDP ||
	    udp->dest != config->tunnel_port || !udp->check || !parse(inner, end, skb->len - OUTER_BYTES, &key))
		return TC_ACT_UNSPEC;
	key.origin |= note->left.origin & ~0xffu;
	__u32 receiver = ip->daddr;
	struct peer *peer = bpf_map_lookup_elem(&weave_peers, &receiver);
	if (!peer || differ(&key, &note->left, sizeof(key) / 4) || macs_differ(inner->h_dest, note->peer.destination))
		return TC_ACT_UNSPEC;
	peer->device = skb->ifindex;
	struct flow flow = { .way = BY_TUNNEL, .mtu = peer->mtu };
	copy_headers(&flow, data);
	set_way(skb, note, config, &flow);
	store(&note->peer, &flow);
	if (stage == FOR_CONNECTION)
		store_sent(note, &flow);
	return TC_ACT_UNSPEC;
}

SEC("tc") int weave_to_pod(struct __sk_buff *skb)
{
	void *data = (void *)(long)skb->data, *end = (void *)(long)skb->data_end;
	if (!(skb->mark & ACCEPTED))
		return TC_ACT_UNSPEC;
	skb->mark &= ~ACCEPTED;
	struct note *note = only(&weave_note);
	struct config *config = only(&weave_config);
	struct key key = {};
	__u32 origin = skb->ingress_ifindex, headers = parse(data, end, skb->len, &key);
	struct key back = { .source_port = key.destination_port, .destination_port = key.source_port, .origin = key.origin | skb->ifindex << 8 };
	__builtin_memcpy(back.source, key.destination, 16);
	__builtin_memcpy(back.destination, key.source, 16);
	if (headers == CONNECTION_RESET)
		report_reset(&back);
	if (!config || !note || !config->is_on || !is_whole(headers))
		return TC_ACT_UNSPEC;
	/* npc must see each DNS answer, for policies with domain names. */
	if (key.source_port == bpf_htons(53))
		return TC_ACT_UNSPEC;
	struct flow flow = { .way = TO_POD, .device = skb->ifindex };
	struct arrival before;
	__u16 class = class_and_hops(data) + 1;
	__builtin_memcpy(flow.macs, data, 12);
	if (origin == config->tunnel_device) {
		if (!recall_arrival(skb->tc_index, &before) || before.sample != sample(skb, 0, &key))
			return TC_ACT_UNSPEC;
	} else {
		if (note->stage != SENT_BY_POD || skb->tc_index != note->number)
			return TC_ACT_UNSPEC;
		note->stage = NOTHING_NOTED;
		key.origin |= origin << 8;
		before = (struct arrival){ .key = note->sent, .epoch = note->epoch, .class_and_hops = note->class_and_hops };
		__builtin_memcpy(flow.source_mac, note->source_mac, 6);
	}
	if (class != before.class_and_hops || compare(&before.key, &key, &flow.translation) || !is_admitted(&back))
		return TC_ACT_UNSPEC;
	/* A pod keeps its MTU when that of the node changes. */
	__u32 mtu = 0;
	bpf_check_mtu(skb, 0, &mtu, 0, 0);
	flow.mtu = mtu < MAX_BYTES ? mtu : MAX_BYTES;
	flow.expires_ns = bpf_ktime_get_ns() + config->lease_ns;
	flow.epoch = before.epoch;
	flow.sender = before.sender;
	flow.class_and_hops = class & ~ECN_BITS;
	/* Many packets may be on their way before the first one is stored. A torn entry only delays this one. */
	struct flow *other = bpf_map_lookup_elem(&weave_flows, &before.key);
	if (!other || other->epoch != flow.epoch || other->device != flow.device || other->expires_ns < flow.expires_ns - config->lease_ns / 2) {
		store(&before.key, &flow);
		COUNT(learned);
	}
	return TC_ACT_UNSPEC;
}

char terms[] SEC("license") = "Dual MIT/GPL";
