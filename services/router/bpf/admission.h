/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* Keeps a TCP connection on the normal path until the router has relaxed its conntrack entry.
 *
 * conntrack sees few packets of a stored connection, and a strict entry would call them invalid. The programs count the
 * first packets and then ask the router (features/fast_path/kernel/admission.py), so a short connection costs only a counter.
 *
 * A key is that of the packets which the pod of this node sends. conntrack knows it as one of the entry's directions. */
#pragma once
#include "state.h"

#define FIRST_PACKETS 32
#define TALLY_BITS 14
#define ASK_AGAIN_NS 1000000000
#define ADMITTED (~0ull)
#define RESET (~1ull)

/* Connections may share a counter. Then one of them asks earlier or later. */
struct tallies {
	__u8 packets[1 << TALLY_BITS];
};

MAP(weave_tallies, BPF_MAP_TYPE_ARRAY, 1, __u32, struct tallies);
/* ADMITTED, RESET, or the time of the question. */
MAP(weave_admitted, BPF_MAP_TYPE_LRU_HASH, 16384, struct key, __u64);

/* Its size limits the work that pods can give the router. */
struct {
	__uint(type, BPF_MAP_TYPE_QUEUE);
	__uint(max_entries, 64);
	__uint(value_size, sizeof(struct key));
} weave_asking SEC(".maps");

/* Each admission adds at most one. */
struct {
	__uint(type, BPF_MAP_TYPE_QUEUE);
	__uint(max_entries, 4096);
	__uint(value_size, sizeof(struct key));
} weave_resets SEC(".maps");

static __always_inline __u8 *tally(const struct key *key)
{
	struct tallies *all = only(&weave_tallies);
	return all ? &all->packets[spread(key) >> (64 - TALLY_BITS)] : 0;
}

/* For an accepted packet whose connection could be stored. */
static __always_inline int is_admitted(struct key *key)
{
	if (is_udp(key))
		return 1;
	__u64 *found = bpf_map_lookup_elem(&weave_admitted, key), asked_ns = found ? *found : 0;
	if (asked_ns >= RESET)
		return asked_ns == ADMITTED;
	__u8 *packets = tally(key);
	if (!packets || ++*packets < FIRST_PACKETS)
		return 0;
	*packets = 0;
	__u64 now_ns = bpf_ktime_get_ns();
	if (now_ns - asked_ns > ASK_AGAIN_NS && !bpf_map_push_elem(&weave_asking, key, 0))
		bpf_map_update_elem(&weave_admitted, key, &now_ns, BPF_ANY);
	return 0;
}

/* conntrack may keep the entry established, because it has not seen the sequence number of the reset coming. */
static __always_inline void report_reset(struct key *key)
{
	__u64 *found = bpf_map_lookup_elem(&weave_admitted, key);
	if (found && *found == ADMITTED && !bpf_map_push_elem(&weave_resets, key, 0))
		*found = RESET;
}

/* The next connection with these ports has a strict entry again. A lookup is cheaper than a removal, which takes a lock. */
static __always_inline void forget(struct key *key)
{
	__u8 *packets = tally(key);
	if (packets)
		*packets = 0;
	if (bpf_map_lookup_elem(&weave_admitted, key))
		bpf_map_delete_elem(&weave_admitted, key);
	if (bpf_map_lookup_elem(&weave_flows, key))
		bpf_map_delete_elem(&weave_flows, key);
}
