#include "held.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>

void held_set_up_mutex(pthread_mutex_t *mutex, int type)
{
	pthread_mutexattr_t kind;
	pthread_mutexattr_init(&kind);
	pthread_mutexattr_settype(&kind, type);
	pthread_mutexattr_setpshared(&kind, PTHREAD_PROCESS_SHARED);
	pthread_mutexattr_setrobust(&kind, PTHREAD_MUTEX_ROBUST);
	if (pthread_mutex_init(mutex, &kind))
		abort();
	pthread_mutexattr_destroy(&kind);
}

static void set_up(struct held *held)
{
	held_set_up_mutex(&held->owner, PTHREAD_MUTEX_DEFAULT);
	held_set_up_mutex(&held->sender, PTHREAD_MUTEX_DEFAULT);
	held->version = HELD_VERSION;
}

static bool locks(pthread_mutex_t *mutex)
{
	int error = pthread_mutex_trylock(mutex);
	return !(error == EOWNERDEAD ? pthread_mutex_consistent(mutex) : error);
}

static bool becomes_owner(struct held *held)
{
	if (!locks(&held->owner))
		return false;
	bool is_alone = locks(&held->sender);
	pthread_mutex_unlock(is_alone ? &held->sender : &held->owner);
	return is_alone;
}

struct held *held_take(struct held *shared, int64_t now)
{
	if (!shared->version)
		set_up(shared);
	if (!becomes_owner(shared)) {
		/* In one buffer, a process could send what the other one has not encrypted yet. */
		struct held *own = mmap(NULL, sizeof *own, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
		if (own == MAP_FAILED)
			abort();
		return own;
	}
	bool is_old = shared->used_at && now - shared->used_at > HELD_OLDEST;
	bool drops = is_old || shared->version != HELD_VERSION || shared->is_resuming;
	shared->is_resuming = true;
	held_order();
	if (drops) {
		memset(shared->outgoing, 0, HELD_BYTES);
		memset(shared->incoming, 0, HELD_BYTES);
	}
	shared->used_at = now;
	shared->version = HELD_VERSION;
	return shared;
}

void held_resumed(struct held *held)
{
	held_order();
	held->is_resuming = false;
}

void held_release(struct held *held, struct held *shared)
{
	if (held == shared)
		pthread_mutex_unlock(&held->owner);
	else
		munmap(held, sizeof *held);
}
