/* Whether the loop looks for the next packet for a moment before it sleeps. To wake a processor takes longer than to carry a
 * packet, in some virtual machines ten times as long. The loop looks only while packets follow each other closely and
 * this succeeds. So it never takes time without packets. All times are in nanoseconds. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

enum { PACE_LOOK = 100000 };

/* Any host can send junk. After a turn with nothing else, the loop leaves the socket alone for this time. So a flood wakes
 * it at most 2,000 times a second. A packet of a peer that comes in this time waits. */
enum { PACE_REST = 500000 };

struct pace {
	int credit; /* zero at first */
	int light_turns; /* in a row */
	int64_t backlog_until;
};

/* With a backlog, the loop lets other programs finish their turn (SCHED_BATCH). It then finds more packets at once. Without a
 * backlog that would only delay packets. */
enum { PACE_BACKLOG_BYTES = 128 << 10, PACE_BACKLOG_MS = 5 };

/* The loop has carried these bytes in one turn. Returns whether it has a backlog. */
bool pace_carried(struct pace *pace, int bytes, int64_t now);

/* Whether each of the last turns carried no more than one full packet, as with requests and answers. Then the next packet
 * probably comes alone, and a search for others would only delay it. */
bool pace_is_light(const struct pace *pace);

bool pace_is_quick(const struct pace *pace);

/* The loop has looked for this time. More than PACE_LOOK: other programs had the processor. */
void pace_looked(struct pace *pace, int64_t time, bool has_found);

/* The loop has slept for this time, until a packet came. */
void pace_slept(struct pace *pace, int64_t time);

/* The loop has read datagrams, and none was authentic. */
void pace_wasted(struct pace *pace);
