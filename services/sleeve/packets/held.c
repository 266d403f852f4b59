#include "held.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>

static void set_up(struct held *held)
{
	pthread_mutexattr_t kind;
	pthread_mutexattr_init(&kind);
	pthread_mutexattr_setpshared(&kind, PTHREAD_PROCESS_SHARED);
	pthread_mutexattr_setrobust(&kind, PTHREAD_MUTEX_ROBUST);
	if (pthread_mutex_init(&held->owner, &kind))
		abort();
	pthread_mutexattr_destroy(&kind);
	held->version = HELD_VERSION;
}

struct held *held_take(struct held *shared)
{
	if (!shared->version)
		set_up(shared);
	int error = pthread_mutex_trylock(&shared->owner);
	if (error == EOWNERDEAD)
		error = pthread_mutex_consistent(&shared->owner);
	if (error) {
		/* In one buffer, a process could send what the other one has not encrypted yet. */
		struct held *own = mmap(NULL, sizeof *own, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
		if (own == MAP_FAILED)
			abort();
		return own;
	}
	if (shared->version != HELD_VERSION || shared->is_resuming) {
		memset(shared->outgoing, 0, HELD_BYTES);
		memset(shared->incoming, 0, HELD_BYTES);
	}
	shared->is_resuming = true;
	held_order();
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
