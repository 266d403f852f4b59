#include "waiting.h"

#include "held.h"

#include <errno.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

enum { MOST_ATTEMPTS = 2 };

void waiting_open(struct waiting *waiting)
{
	if (!waiting->is_set_up)
		held_set_up_mutex(&waiting->lock, PTHREAD_MUTEX_RECURSIVE);
	waiting->is_set_up = true;
}

void waiting_lock(struct waiting *waiting)
{
	if (pthread_mutex_lock(&waiting->lock) == EOWNERDEAD)
		pthread_mutex_consistent(&waiting->lock);
}

void waiting_unlock(struct waiting *waiting)
{
	pthread_mutex_unlock(&waiting->lock);
}

static uint32_t room_for(uint32_t length)
{
	return (uint32_t)sizeof(struct waiting_frame) + ((length + 7) & ~7u);
}

static void append(struct waiting *waiting, uint32_t list, const struct waiting_frame *head, const uint8_t *bytes)
{
	uint32_t end = waiting->used[list] + room_for(head->length);
	if (end > WAITING_BYTES)
		return;
	struct waiting_frame *frame = (void *)(waiting->lists[list] + waiting->used[list]);
	*frame = *head;
	memcpy(frame->bytes, bytes, head->length);
	held_order();
	waiting->used[list] = end;
	held_order();
}

static struct waiting_frame *next(struct waiting *waiting, uint32_t *at)
{
	if (*at >= waiting->used[waiting->current])
		return NULL;
	struct waiting_frame *frame = (void *)(waiting->lists[waiting->current] + *at);
	*at += room_for(frame->length);
	return frame;
}

static void erase(struct waiting *waiting, uint32_t list)
{
	uintptr_t page = (uintptr_t)getpagesize(), start = (uintptr_t)waiting->lists[list];
	explicit_bzero(waiting->lists[list], waiting->used[list]);
	madvise((void *)((start + page - 1) & -page), WAITING_BYTES - page, MADV_REMOVE);
	waiting->used[list] = 0;
}

void waiting_add(struct waiting *waiting, uint32_t peer, const uint8_t *frame, uint32_t length, int64_t now)
{
	append(waiting, waiting->current, &(struct waiting_frame){.since = now, .peer = peer, .length = length}, frame);
}

const struct waiting_frame *waiting_next(struct waiting *waiting, uint32_t peer, uint32_t *at, int64_t now)
{
	struct waiting_frame *frame;
	while ((frame = next(waiting, at)))
		if (frame->peer == peer && now - frame->since <= HELD_OLDEST && frame->attempts++ < MOST_ATTEMPTS)
			break;
	held_order();
	return frame;
}

void waiting_remove(struct waiting *waiting, uint32_t peer)
{
	uint32_t old = waiting->current, at = 0;
	erase(waiting, !old);
	for (const struct waiting_frame *frame; (frame = next(waiting, &at));)
		if (frame->peer != peer)
			append(waiting, !old, frame, frame->bytes);
	held_order();
	waiting->current = !old;
	held_order();
	erase(waiting, old);
}
