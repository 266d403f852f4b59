#include "queue.h"

enum { DELAY_NS = 10000000, STEPS = 16 };

bool queue_sent(struct queue *queue, int64_t bytes, bool is_full, int64_t now)
{
	queue->bytes += bytes;
	queue->was_full |= is_full;
	if (now - queue->since < DELAY_NS)
		return false;
	int64_t before = queue->limit, carried = queue->bytes * DELAY_NS / (now - queue->since);
	/* Only a full connection shows that the network is slow. The limit falls in steps, because the pods may just have paused. */
	int64_t steps = queue->was_full ? (now - queue->since) / DELAY_NS : 0;
	int64_t lowest = before - before / STEPS * steps, limit = carried > lowest ? carried : lowest;
	*queue = (struct queue){.limit = limit < QUEUE_LEAST ? QUEUE_LEAST : limit > QUEUE_MOST ? QUEUE_MOST : limit, .since = now};
	return queue->limit != before;
}
