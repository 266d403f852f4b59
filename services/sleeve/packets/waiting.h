/* The frames that wait for a session with their peer. They are in the table, so they outlive the process. */
#pragma once

#include <pthread.h>
#include <stdbool.h>
#include <stdint.h>

/* Of all peers together. A frame has up to 64 KiB. */
enum { WAITING_BYTES = 2 << 20 };

struct waiting_frame {
	int64_t since; /* by the monotonic clock, in nanoseconds */
	uint32_t peer, length;
	uint32_t attempts; /* to send it */
	uint8_t bytes[];
};

/* To remove frames, a process copies the others to the second list. So one list is always whole. */
struct waiting {
	pthread_mutex_t lock;
	bool is_set_up;
	uint32_t current, used[2];
	_Alignas(struct waiting_frame) uint8_t lists[2][WAITING_BYTES];
};

/* `waiting`: all zero, or that of an earlier process. */
void waiting_open(struct waiting *waiting);

/* All calls below need the lock. A thread may take it several times. */
void waiting_lock(struct waiting *waiting);
void waiting_unlock(struct waiting *waiting);

/* Drops the frame if there is no room. */
void waiting_add(struct waiting *waiting, uint32_t peer, const uint8_t *frame, uint32_t length, int64_t now);

/* The next frame to send to the peer, or NULL. `at`: zero at first. Skips frames that are older than any session.
 * Also skips those that two processes have tried to send, because they may have caused a crash. */
const struct waiting_frame *waiting_next(struct waiting *waiting, uint32_t peer, uint32_t *at, int64_t now);

/* Erases the frames of the peer, and gives their memory back to the kernel. */
void waiting_remove(struct waiting *waiting, uint32_t peer);
