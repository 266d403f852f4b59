/* How many bytes of WireGuard may wait in the socket of a path. A fast path needs megabytes, because this process sometimes waits
 * for a processor. On a slow path, so many would delay all packets. So the limit is what the path carries in 10 ms. */
#pragma once

#include <stdbool.h>
#include <stdint.h>

enum { QUEUE_LEAST = 1 << 20, QUEUE_MOST = 8 << 20 };

struct queue {
	int64_t limit;
	/* The current measurement. */
	int64_t since, bytes;
	bool was_full;
};

/* The connection got `bytes`. `is_full`: it has not sent all of them. `now`: in nanoseconds. Returns whether the limit changed. */
bool queue_sent(struct queue *queue, int64_t bytes, bool is_full, int64_t now);
