/* The packets that the loop has read, but not passed on yet. They are in the table, so the next process finishes them. It
 * cannot know whether the last step was done. So a packet may arrive twice. */
#pragma once

#include <pthread.h>
#include <stdbool.h>
#include <stdint.h>

enum {
	HELD_VERSION = 1, /* of struct outgoing and struct incoming */
	HELD_BYTES = 208 << 10,
};

/* The life of a session, in nanoseconds. */
static const int64_t HELD_OLDEST = 180 * 1000000000ll;

struct held {
	pthread_mutex_t owner, sender; /* one for each thread of the loop. The kernel releases it when the thread dies */
	int64_t used_at;	       /* by the monotonic clock, in nanoseconds */
	uint32_t version;	       /* 0: no process has used this memory yet */
	bool is_resuming;
	_Alignas(64) uint8_t outgoing[HELD_BYTES], incoming[HELD_BYTES];
};

/* Returns `shared`, or empty memory if another process still works there. The caller finishes the packets, and then calls
 * held_resumed. If the last process died before that call, its packets are dropped. They may have caused a crash.
 * Packets that are older than any session are dropped, too. */
struct held *held_take(struct held *shared, int64_t now);
void held_resumed(struct held *held);
void held_release(struct held *held, struct held *shared);

/* A mutex for several processes, which the kernel releases when its thread dies. */
void held_set_up_mutex(pthread_mutex_t *mutex, int type);

/* A process can die between any two instructions. The compiler moves no write across this call. */
static inline void held_order(void)
{
	__atomic_signal_fence(__ATOMIC_SEQ_CST);
}
