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
 *     weave_to_tunnel    VXLAN device, out          compares the packet with the note
 *     weave_to_wire      network device, out        stores the connection with the header that VXLAN has written
 *     weave_from_wire    network device, in         known: removes the header and gives the packet to the pod
 *     weave_to_pod       host end of a pod, out     stores the connection
 *
 * With `direct`, IPv4 has no tunnel. weave_to_wire then stores only the MAC addresses, and weave_from_wire treats a packet
 * like one of a local pod.
 *
 * docs/adr/0022 gives the reasons. Only IPv4 carries tunnels here. Inside, both families pass. */
#include "admission.h"
#include "arrival.h"

/* Came inside IPsec. A stored connection would also let in packets that IPsec has not checked. */
static __always_inline int is_decrypted(struct __sk_buff *skb)
{
	struct bpf_xfrm_state state;
	return bpf_skb_get_xfrm_state(skb, 0, &state, sizeof(state), 0) == 0;
}

static __always_inline int is_known(struct key *key, struct flow *flow, struct config *config)
{
	if (!recall(key, flow))
		COUNT(missed);
	else if (flow->epoch != config->epoch || bpf_ktime_get_ns() > flow->expires_ns)
		COUNT(stale);
	else
		return 1;
	return 0;
}

static __always_inline int to_peer(struct __sk_buff *skb, struct flow *flow)
{
	skb->priority = flow->priority;
	skb->mark = flow->mark;
	COUNT(sent);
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
	if (!is_known(&key, &flow, config)) {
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
	/* The device cuts a large packet into segments of gso_size. Read once: the verifier loses the bounds otherwise. */
	__u32 segments = skb->gso_segs, segment = skb->gso_size, length = skb->len - ETH_HLEN;
	asm volatile("" : "+r"(segments), "+r"(segment), "+r"(length));
	/* virtio does not count the segments that it receives. */
	__u32 size = (segments || is_wire) && segment ? segment + headers : length;
	if (size > flow.mtu || (flow.way == BY_TUNNEL && length > MAX_BYTES - OUTER_BYTES))
		return TC_ACT_UNSPEC;
	/* The wire may carry more than the pod can take. GRO may have chained datagrams that each keep their header. */
	if (is_wire && (flow.way != TO_POD || size > config->direct_mtu || (is_udp(&key) && segment)))
		return TC_ACT_UNSPEC;
	int is_ipv6 = ethernet->h_proto == bpf_htons(ETH_P_IPV6);
	/* As in Linux, a mark of congestion stays inside. */
	__u8 ecn = (class & ECN_BITS) == ECN_BITS ? 2 : (class & ECN_BITS) >> 8;
	if (flow.way != BY_TUNNEL) {
		forward(skb, ethernet);
		__builtin_memcpy(ethernet, flow.macs, 12);
		if (flow.translation.kind && translate(skb, 0, &flow.translation, &key, is_ipv6))
			return TC_ACT_SHOT;
		if (flow.way == DIRECT)
			return to_peer(skb, &flow);
		if (is_wire)
			COUNT(received);
		else
			COUNT(local);
		return bpf_redirect_peer(flow.device, 0);
	}
	__u32 hash = bpf_get_hash_recalc(skb);
	/* The kernel refuses packets of a tunnel that the pod has made, and leaves them unchanged. */
	if (bpf_skb_adjust_room(skb, OUTER_BYTES, BPF_ADJ_ROOM_MAC,
				BPF_F_ADJ_ROOM_FIXED_GSO | BPF_F_ADJ_ROOM_ENCAP_L3_IPV4 | BPF_F_ADJ_ROOM_ENCAP_L4_UDP |
					BPF_F_ADJ_ROOM_ENCAP_L2(ETH_HLEN) | BPF_F_ADJ_ROOM_ENCAP_L2_ETH))
		return TC_ACT_UNSPEC;
	data = (void *)(long)skb->data;
	end = (void *)(long)skb->data_end;
	if (data + HEADER_BYTES + sizeof(struct iphdr) > end)
		return TC_ACT_SHOT;
	__builtin_memcpy(data, flow.header, HEADER_BYTES);
	forward(skb, data + OUTER_BYTES);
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
	if (flow.translation.kind && translate(skb, OUTER_BYTES, &flow.translation, &key, is_ipv6))
		return TC_ACT_SHOT;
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
	if (skb->pkt_type || !config || !config->is_on || (void *)(ip + 1) > end || ethernet->h_proto != bpf_htons(ETH_P_IP))
		return TC_ACT_UNSPEC;
	if (config->direct_mtu && ip->daddr != config->own_address)
		return is_decrypted(skb) ? TC_ACT_UNSPEC : from_device(skb, 1);
	if ((void *)(inner + 1) + 28 > end || ip->protocol != IPPROTO_UDP || *(__u8 *)ip != 0x45 || udp->dest != config->tunnel_port ||
	    ip->frag_off & bpf_htons(0x3fff))
		return TC_ACT_UNSPEC;
	/* Between nodes in one kernel, it still has the number that its sender gave it. */
	skb->tc_index = 0;
	/* The tunnel device handles congestion marks and checksums. A packet of a VLAN belongs to another device. */
	if (ip->daddr != config->own_address || (ip->tos & 3) == 3 || udp->check || (skb->vlan_present && skb->vlan_tci & VLAN_NUMBER))
		return TC_ACT_UNSPEC;
	if (vxlan[0] != bpf_htonl(VXLAN_HAS_VNI) || vxlan[1] != config->vni || macs_differ(inner->h_dest, config->tunnel_mac))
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
	if (!is_whole(headers)) {
		bpf_map_delete_elem(&weave_flows, &key);
		return TC_ACT_UNSPEC;
	}
	struct flow flow;
	__u16 class = class_and_hops(inner);
	if (!is_known(&key, &flow, config)) {
		struct arrival arrival = { .key = key, .sender = sender, .epoch = config->epoch, .class_and_hops = class };
		arrival.sample = sample(skb, OUTER_BYTES, &key);
		if (!is_decrypted(skb))
			skb->tc_index = remember_arrival(&arrival);
		return TC_ACT_UNSPEC;
	}
	/* The normal path fragments a packet that is too large for its pod, or sends an ICMP error. */
	if ((skb->gso_size ? skb->gso_size + headers : length - OUTER_BYTES) > flow.mtu)
		return TC_ACT_UNSPEC;
	/* Several datagrams in one packet would keep the marks of the tunnel, and the pod could not divide them. */
	if (flow.sender != sender || flow.class_and_hops != (class & ~ECN_BITS) || (is_udp(&key) && skb->gso_size))
		return TC_ACT_UNSPEC;
	forward(skb, inner);
	if (bpf_skb_adjust_room(skb, -OUTER_BYTES, BPF_ADJ_ROOM_MAC, BPF_F_ADJ_ROOM_FIXED_GSO | (is_ipv6 ? DECAP_L3_IPV6 : 0)))
		return TC_ACT_SHOT;
	data = (void *)(long)skb->data;
	end = (void *)(long)skb->data_end;
	ethernet = data;
	if ((void *)(ethernet + 1) > end)
		return TC_ACT_SHOT;
	__builtin_memcpy(ethernet, flow.macs, 12);
	ethernet->h_proto = protocol;
	if (flow.translation.kind && translate(skb, 0, &flow.translation, &key, is_ipv6))
		return TC_ACT_SHOT;
	COUNT(received);
	return bpf_redirect_peer(flow.device, 0);
}

/* Whether this is the noted packet, and the rules have accepted it. Then the note also says how it leaves. */
static __always_inline int leaves(struct __sk_buff *skb, struct note *note)
{
	void *data = (void *)(long)skb->data, *end = (void *)(long)skb->data_end;
	struct key key = {};
	__u32 is_accepted = skb->mark & ACCEPTED, origin = skb->ingress_ifindex, stage = note->stage;
	skb->mark &= ~ACCEPTED;
	note->stage = NOTHING_NOTED;
	if (!is_accepted || stage != SENT_BY_POD || skb->tc_index != note->number || !is_whole(parse(data, end, skb->len, &key)) ||
	    class_and_hops(data) != note->class_and_hops - 1)
		return 0;
	key.origin |= origin << 8;
	/* A translated source is not stored. */
	if (key.origin != note->sent.origin || differ(key.source, note->sent.source, 4) || key.source_port != note->sent.source_port)
		return 0;
	note->left = key;
	return 1;
}

SEC("tc") int weave_to_tunnel(struct __sk_buff *skb)
{
	struct note *note = only(&weave_note);
	if (note && leaves(skb, note))
		note->stage = LEFT_BY_TUNNEL;
	/* A node in the same kernel would take the ticket of a relayed packet for one of its own. */
	skb->tc_index = 0;
	return TC_ACT_UNSPEC;
}

/* Completes the flow of the noted packet, which leaves through this network device, and stores it. */
static __always_inline void store_sent(struct __sk_buff *skb, struct note *note, struct config *config, struct flow *flow)
{
	if (!is_admitted(&note->sent))
		return;
	flow->expires_ns = bpf_ktime_get_ns() + config->lease_ns;
	flow->epoch = note->epoch;
	flow->device = skb->ifindex;
	flow->class_and_hops = note->class_and_hops & ~ECN_BITS;
	flow->priority = skb->priority;
	flow->mark = skb->mark;
	__builtin_memcpy(flow->source_mac, note->source_mac, 6);
	if (!compare(&note->sent, &note->left, &flow->translation))
		store(&note->sent, flow);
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
		if (leaves(skb, note) && !skb->vlan_present && !bpf_skb_load_bytes(skb, 0, flow.macs, 12))
			store_sent(skb, note, config, &flow);
		return TC_ACT_UNSPEC;
	}
	if (note->stage != LEFT_BY_TUNNEL)
		return TC_ACT_UNSPEC;
	note->stage = NOTHING_NOTED;
	void *data = (void *)(long)skb->data, *end = (void *)(long)skb->data_end;
	struct ethhdr *ethernet = data;
	struct iphdr *ip = (void *)(ethernet + 1);
	struct udphdr *udp = (void *)(ip + 1);
	struct ethhdr *inner = (void *)udp + 16;
	if ((void *)(inner + 1) > end || ethernet->h_proto != bpf_htons(ETH_P_IP) || *(__u8 *)ip != 0x45 || ip->protocol != IPPROTO_UDP ||
	    udp->dest != config->tunnel_port || !is_whole(parse(inner, end, skb->len - OUTER_BYTES, &key)))
		return TC_ACT_UNSPEC;
	key.origin |= note->sent.origin & ~0xffu;
	__u32 receiver = ip->daddr;
	struct peer *peer = bpf_map_lookup_elem(&weave_peers, &receiver);
	if (!peer || differ(&key, &note->left, sizeof(key) / 4))
		return TC_ACT_UNSPEC;
	peer->device = skb->ifindex;
	struct flow flow = { .way = BY_TUNNEL, .mtu = peer->mtu };
	__builtin_memcpy(flow.header, data, HEADER_BYTES);
	ip = (void *)(flow.header + ETH_HLEN);
	ip->tos &= ~3;
	ip->tot_len = ip->check = ip->id = 0;
	ip->check = header_sum(ip);
	store_sent(skb, note, config, &flow);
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
	if (!other || other->epoch != flow.epoch || other->device != flow.device || other->expires_ns < flow.expires_ns - config->lease_ns / 2)
		store(&before.key, &flow);
	return TC_ACT_UNSPEC;
}

char terms[] SEC("license") = "Dual MIT/GPL";
