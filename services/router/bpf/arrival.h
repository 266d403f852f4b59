/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* Remembers how a packet came out of a tunnel, while it takes the normal path.
 *
 * The tunnel device queues packets, also for other processors. So the packet carries a ticket in tc_index, which names
 * its record. Tickets are even, and the numbers of `struct note` are odd. */
#pragma once
#include "state.h"

/* The queue of a processor holds 1,000 packets. A packet whose record is gone stores no connection. */
#define ARRIVALS 1024

struct arrival {
	struct key key;
	__u32 sender, epoch;
	__u16 class_and_hops, ticket;
	/* Tickets repeat, and a rule with a queue can hold a packet for that long. */
	__u32 sample;
};

struct arrivals {
	struct bpf_spin_lock lock;
	__u32 latest;
	struct arrival records[ARRIVALS];
};

MAP(weave_arrivals, BPF_MAP_TYPE_ARRAY, 1, __u32, struct arrivals);

/* Of the sequence numbers of TCP, or the first data of UDP. NAT changes neither. `start` is the place of the Ethernet header. */
static __always_inline __u32 sample(struct __sk_buff *skb, __u32 start, const struct key *key)
{
	__u32 words[2] = {}, transport = start + ETH_HLEN + (key->origin & OF_IPV6 ? 40 : 20);
	bpf_skb_load_bytes(skb, transport + (is_udp(key) ? 8 : 4), words, sizeof(words));
	return words[0] ^ words[1];
}

/* Returns the ticket. 0 is none. */
static __always_inline __u16 remember_arrival(struct arrival *arrival)
{
	struct arrivals *all = only(&weave_arrivals);
	if (!all)
		return 0;
	bpf_spin_lock(&all->lock);
	__u32 number = ++all->latest;
	arrival->ticket = number << 1;
	all->records[number % ARRIVALS] = *arrival;
	bpf_spin_unlock(&all->lock);
	return arrival->ticket;
}

/* Copies the record of a ticket. Returns 0 if there is none. */
static __always_inline int recall_arrival(__u32 ticket, struct arrival *arrival)
{
	struct arrivals *all = only(&weave_arrivals);
	if (!ticket || !all)
		return 0;
	bpf_spin_lock(&all->lock);
	*arrival = all->records[(ticket >> 1) % ARRIVALS];
	bpf_spin_unlock(&all->lock);
	return arrival->ticket == ticket;
}
