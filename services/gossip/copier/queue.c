#include "queue.h"

enum { DELAY_NS = 10000000 };

bool queue_sent(struct queue *queue, int64_t bytes, bool is_full, int64_t now)
{
	queue->bytes += bytes;
	queue->was_full |= is_full;
	if (now - queue->since < DELAY_NS)
		return false;
	int64_t before = queue->limit, carried = queue->bytes * DELAY_NS / (now - queue->since);
	/* Only a full connection shows that the network is slow. The limit falls in steps, because the pods may just have paused. */
	int64_t lowest = queue->was_full ? before - before / 8 : before, limit = carried > lowest ? carried : lowest;
	*queue = (struct queue){.limit = limit < QUEUE_LEAST ? QUEUE_LEAST : limit > QUEUE_MOST ? QUEUE_MOST : limit, .since = now};
	return queue->limit != before;
}
