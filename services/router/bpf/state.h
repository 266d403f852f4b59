/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* What the programs store in the kernel. */
#pragma once
#include "packet.h"

/* The last forwarding rule sets this bit of the packet mark (core/rules/ruleset.py). */
#define ACCEPTED 0x00200000u
/* Headers of older kernels lack it. */
#define DECAP_L3_IPV6 (1ULL << 8)
/* Outer Ethernet, IPv4, UDP and VXLAN. The inner Ethernet header replaces that of the pod. */
#define OUTER_BYTES 50
#define HEADER_BYTES 64
#define MAX_BYTES 65535
/* IEEE 802.1Q: a tag with the number 0 has only a priority. */
#define VLAN_NUMBER 0xfff
#define VXLAN_HAS_VNI 0x08000000
#define SEAL_FACTOR 0x9e3779b97f4a7c15ull

/* After the tunnel, the programs store an outer lease, or also a connection. */
enum stage { NOTHING_NOTED, SENT_BY_POD, FOR_LEASE, FOR_CONNECTION };
enum way { BY_TUNNEL, TO_POD, DIRECT };

/* User space writes it (features/fast_path/kernel/layout.py has the same layout). */
struct config {
	__u64 lease_ns;
	__u32 is_on, epoch, own_address, vni, tunnel_device;
	__u16 tunnel_port;
	__u8 tunnel_mac[6];
	/* Linux 6.3 and later can remove an IPv4 header in front of IPv6. */
	__u16 unwraps_ipv6;
	/* The smallest MTU of the paths without a tunnel. 0: there are none. */
	__u16 direct_mtu;
};

struct peer {
	__u32 mtu;
	/* The device that leads to it. */
	__u32 device;
};

struct flow {
	__u64 expires_ns;
	__u32 epoch, device;
	/* The normal path has seen only packets with this class, without ECN, and this number of hops. */
	__u16 way, class_and_hops;
	__u8 source_mac[6];
	__u16 mtu;
	__u8 macs[12], header[HEADER_BYTES];
	struct translation translation;
	union {
		/* For the queue of the network device, as is the mark. */
		__u32 priority;
		/* Of a connection from a tunnel: the address of its peer. */
		__u32 sender;
	};
	__u32 mark;
	/* Fits only these fields and their key. */
	__u32 seal;
};

/* The packet that this processor handles: as its pod sent it, and as it entered the tunnel. */
struct note {
	struct key sent, left;
	/* The key of its outer lease. */
	struct key peer;
	__u32 stage, epoch;
	__u8 source_mac[6];
	/* The packet itself has this number, too. */
	__u16 number;
	__u32 class_and_hops;
	/* A bit for each group of connections whose packets may wait in the VXLAN device on this processor (outer.h). */
	__u64 queued;
};

struct counters {
	__u64 sent, received, local, learned, stale, missed, wrapped, unwrapped;
};

struct digest {
	__u8 sha256[32];
};

#define MAP(name, kind, entries, key_type, value_type)                                                                         \
	struct {                                                                                                               \
		__uint(type, kind);                                                                                            \
		__uint(max_entries, entries);                                                                                  \
		__type(key, key_type);                                                                                         \
		__type(value, value_type);                                                                                     \
	} name SEC(".maps")

MAP(weave_config, BPF_MAP_TYPE_ARRAY, 1, __u32, struct config);
MAP(weave_flows, BPF_MAP_TYPE_LRU_HASH, 16384, struct key, struct flow);
/* By its address, each peer that gets packets by a clear tunnel. */
MAP(weave_peers, BPF_MAP_TYPE_HASH, 16384, __u32, struct peer);
MAP(weave_note, BPF_MAP_TYPE_PERCPU_ARRAY, 1, __u32, struct note);
MAP(weave_counters, BPF_MAP_TYPE_PERCPU_ARRAY, 1, __u32, struct counters);
/* Of the compiled file. Only the next router reads it (features/fast_path/kernel/adoption.py). */
MAP(weave_digest, BPF_MAP_TYPE_ARRAY, 1, __u32, struct digest);

static __always_inline void *only(void *map)
{
	__u32 first = 0;
	return bpf_map_lookup_elem(map, &first);
}

#define COUNT(field)                                                                                                           \
	do {                                                                                                                   \
		struct counters *found = only(&weave_counters);                                                                \
		if (found)                                                                                                     \
			found->field++;                                                                                        \
	} while (0)

/* A polynomial of all words of the flow before its seal, and of the key (features/fast_path/kernel/layout.py has the same one). */
static __always_inline __u32 seal(const struct key *key, const struct flow *flow)
{
	const __u64 *parts = (const void *)flow, *ends = (const void *)key;
	__u64 factor = SEAL_FACTOR, sum = flow->mark * factor;
#pragma unroll
	for (int i = 0; i < 16; i++)
		sum += parts[i] * (factor *= SEAL_FACTOR);
#pragma unroll
	for (int i = 0; i < 5; i++)
		sum += ends[i] * (factor *= SEAL_FACTOR);
	return sum >> 32;
}

/* A hash of a connection. Use its upper bits. */
static __always_inline __u64 spread(const struct key *key)
{
	__u64 ends = (__u64)(key->destination[0] ^ key->destination[3] ^ key->origin) << 32 |
		     (__u32)key->source_port << 16 | key->destination_port;
	return ends * SEAL_FACTOR;
}

static __always_inline void store(struct key *key, struct flow *flow)
{
	flow->seal = seal(key, flow);
	bpf_map_update_elem(&weave_flows, key, flow, BPF_ANY);
}

static __always_inline int is_current(const struct flow *flow, const struct config *config)
{
	return flow->epoch == config->epoch && bpf_ktime_get_ns() <= flow->expires_ns;
}

/* Copies what is stored for this key. Returns 0 if there is nothing.
 *
 * Another processor may replace an entry at any time. The kernel then uses its memory for another connection at once,
 * while this program still reads it. */
static __always_inline int recall(struct key *key, struct flow *flow)
{
	struct flow *found = bpf_map_lookup_elem(&weave_flows, key);
	if (!found)
		return 0;
	__builtin_memcpy(flow, found, sizeof(*flow));
	/* Otherwise the compiler may read the entry again. */
	asm volatile("" ::: "memory");
	return seal(key, flow) == flow->seal;
}
