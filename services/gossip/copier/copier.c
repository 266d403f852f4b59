/* Copies datagrams between WireGuard on this node and the connections of TCP paths (docs/adr/0020). Python opens and ends the
 * paths, and handles all other descriptors that it waits for. One thread calls these functions. */
#include "connection.h"
#include "framing.h"
#include "queue.h"

#include <errno.h>
#include <netinet/in.h>
#include <netinet/udp.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <time.h>

#ifndef UDP_GRO
#define UDP_GRO 104
#endif

enum {
	BUFFER = LONGEST_READ + CONNECTION_BYTES + 2 * TLS_RECORD,
	MOST_READS = 64, /* before other paths get their turn */
	/* The kernel puts a descriptor behind the others when it has reported it. With more at once, one that Python handles and
	 * that is always ready would keep all behind it waiting. */
	MOST_EVENTS = 1,
	BEGIN = 148, /* the first message of a handshake */
	ANSWER = 92, /* the second one */
};

/* Why `copier_run` returns. */
enum reason { TIME_IS_OVER, OTHER_DESCRIPTOR, PATH_ENDED, HANDSHAKE, PATH_OPENED };

struct path {
	struct connection connection;
	int local;
	struct queue queue;
	int64_t used; /* when a datagram came last, from any side, in nanoseconds of the monotonic clock */
	bool waits_for_room, waits_for_datagrams; /* what epoll reports */
	uint8_t *rest; /* the beginning of a datagram from the other node */
	size_t rest_length;
};

struct copier {
	int poll, count;
	struct path **paths; /* by descriptor */
	/* Python sees the first message of a handshake before the other node does. These bytes of the buffer wait so long. */
	struct path *held;
	size_t held_length;
	uint8_t handshake[BEGIN];
	uint8_t buffer[BUFFER];
};

static int64_t now(void)
{
	struct timespec time;
	clock_gettime(CLOCK_MONOTONIC, &time);
	return time.tv_sec * 1000000000ll + time.tv_nsec;
}

static void watch(const struct copier *copier, int action, int descriptor, uint32_t events)
{
	struct epoll_event event = {.events = events, .data.fd = descriptor};
	epoll_ctl(copier->poll, action, descriptor, &event);
}

static uint8_t *copy_of(const uint8_t *bytes, size_t length)
{
	uint8_t *copy = length ? malloc(length) : NULL;
	if (copy)
		memcpy(copy, bytes, length);
	else if (length)
		abort();
	return copy;
}

/* `poll`: an epoll instance, where Python adds other descriptors. */
struct copier *copier_new(int poll)
{
	struct copier *copier = calloc(1, sizeof *copier);
	if (!copier)
		abort();
	copier->poll = poll;
	return copier;
}

static bool receive(struct path *path, const uint8_t *bytes, size_t length)
{
	ssize_t used = datagrams_write(path->local, bytes, length);
	if (used < 0)
		return false;
	path->rest_length = length - (size_t)used;
	path->rest = copy_of(bytes + used, path->rest_length);
	return true;
}

/* While the connection is full, datagrams of WireGuard wait in their socket. The kernel drops those for which it has no room. */
static void choose_events(const struct copier *copier, struct path *path)
{
	bool is_full = path->connection.unsent, takes_datagrams = !is_full && connection_is_open(&path->connection);
	if (is_full != path->waits_for_room)
		watch(copier, EPOLL_CTL_MOD, path->connection.socket, is_full ? EPOLLIN | EPOLLOUT : EPOLLIN);
	if (takes_datagrams != path->waits_for_datagrams)
		watch(copier, takes_datagrams ? EPOLL_CTL_ADD : EPOLL_CTL_DEL, path->local, EPOLLIN);
	path->waits_for_room = is_full;
	path->waits_for_datagrams = takes_datagrams;
}

/* The kernel doubles the value, after it has applied net.core.rmem_max. */
static void limit_queue(const struct path *path)
{
	int half = (int)(path->queue.limit / 2);
	setsockopt(path->local, SOL_SOCKET, SO_RCVBUF, &half, sizeof half);
}

/* The path owns `tls`. `began`: the first bytes of the other node, which were read already. False if they
 * make no sense. The caller then removes the path. */
int copier_add(struct copier *copier, int connection, int local, struct tls *tls, const uint8_t *began, size_t length)
{
	int on = 1, highest = connection > local ? connection : local;
	struct path *path = calloc(1, sizeof *path);
	if (!path)
		abort();
	*path = (struct path){.connection = {.socket = connection, .tls = tls}, .local = local, .queue.limit = QUEUE_LEAST, .used = now()};
	limit_queue(path);
	if (highest >= copier->count) {
		copier->paths = realloc(copier->paths, sizeof *copier->paths * (size_t)(highest + 1));
		if (!copier->paths)
			abort();
		memset(copier->paths + copier->count, 0, sizeof *copier->paths * (size_t)(highest + 1 - copier->count));
		copier->count = highest + 1;
	}
	copier->paths[connection] = copier->paths[local] = path;
	setsockopt(local, SOL_UDP, UDP_GRO, &on, sizeof on);
	watch(copier, EPOLL_CTL_ADD, connection, EPOLLIN);
	struct bytes text = {copier->buffer, 0, BUFFER};
	bool is_good = connection_take(&path->connection, began, length, &text) && receive(path, text.start, text.length);
	choose_events(copier, path);
	return is_good;
}

void copier_remove(struct copier *copier, int connection)
{
	struct path *path = copier->paths[connection];
	if (copier->held == path)
		copier->held = NULL;
	watch(copier, EPOLL_CTL_DEL, connection, 0);
	watch(copier, EPOLL_CTL_DEL, path->local, 0);
	copier->paths[connection] = copier->paths[path->local] = NULL;
	connection_free(&path->connection);
	free(path->rest);
	free(path);
}

/* For how many nanoseconds no datagram has come. */
int64_t copier_unused(const struct copier *copier, int connection)
{
	return now() - copier->paths[connection]->used;
}

/* Why TLS has ended the path. NULL: it has not. */
const char *copier_failure(const struct copier *copier, int connection)
{
	return tls_failure(copier->paths[connection]->connection.tls);
}

void copier_free(struct copier *copier)
{
	free(copier->paths);
	free(copier);
}

/* False at the end of the connection. */
static bool put(const struct copier *copier, struct path *path, const uint8_t *bytes, size_t length)
{
	bool is_good = connection_write(&path->connection, bytes, length);
	if (queue_sent(&path->queue, (int64_t)length, path->connection.unsent, path->used))
		limit_queue(path);
	choose_events(copier, path);
	return is_good;
}

static bool is_handshake(const uint8_t *datagram, size_t length)
{
	return (length == BEGIN && !memcmp(datagram, "\1\0\0\0", 4)) || (length == ANSWER && !memcmp(datagram, "\2\0\0\0", 4));
}

/* From WireGuard to the other node. */
static enum reason send_datagrams(struct copier *copier, struct path *path)
{
	size_t used = 0;
	for (int reads = 0; reads < MOST_READS && used + LONGEST_READ <= CONNECTION_BYTES; reads++) {
		uint8_t *next = copier->buffer + used;
		ssize_t length = datagrams_read(path->local, next);
		if (length < 0 && errno == EAGAIN)
			break;
		/* Otherwise an earlier datagram was refused. That ends no UDP socket. */
		if (length <= 0)
			continue;
		used += (size_t)length;
		if (is_handshake(next + LENGTH_BYTES, (size_t)length - LENGTH_BYTES)) {
			memcpy(copier->handshake, next + LENGTH_BYTES, (size_t)length - LENGTH_BYTES);
			copier->held = path;
			copier->held_length = used;
			return HANDSHAKE;
		}
	}
	return !used || put(copier, path, copier->buffer, used) ? TIME_IS_OVER : PATH_ENDED;
}

/* From the other node to WireGuard. */
static bool receive_datagrams(struct copier *copier, struct path *path)
{
	struct bytes text = {copier->buffer, path->rest_length, BUFFER};
	if (text.length)
		memcpy(text.start, path->rest, text.length);
	free(path->rest);
	path->rest = NULL;
	return connection_read(&path->connection, &text) && receive(path, text.start, text.length);
}

static enum reason serve(struct copier *copier, struct path *path, int descriptor, uint32_t events)
{
	if (descriptor == path->local)
		return send_datagrams(copier, path);
	bool was_open = connection_is_open(&path->connection);
	if (events & EPOLLOUT && !connection_flush(&path->connection))
		return PATH_ENDED;
	if (events & ~(uint32_t)EPOLLOUT && !receive_datagrams(copier, path))
		return PATH_ENDED;
	choose_events(copier, path);
	return !was_open && connection_is_open(&path->connection) ? PATH_OPENED : TIME_IS_OVER;
}

/* Copies until Python has to do something, or `until`. `descriptor`: the one it concerns; that of the connection for a path.
 * `handshake`: gets a message of a handshake. */
int copier_run(struct copier *copier, int64_t until, int *descriptor, uint8_t *handshake)
{
	struct epoll_event events[MOST_EVENTS];
	struct path *held = copier->held;
	copier->held = NULL;
	if (held && !put(copier, held, copier->buffer, copier->held_length)) {
		*descriptor = held->connection.socket;
		return PATH_ENDED;
	}
	for (;;) {
		int64_t time = now();
		if (time >= until)
			return TIME_IS_OVER;
		int count = epoll_wait(copier->poll, events, MOST_EVENTS, (int)((until - time) / 1000000 + 1));
		time = now();
		for (int number = 0; number < count; number++) {
			*descriptor = events[number].data.fd;
			struct path *path = *descriptor < copier->count ? copier->paths[*descriptor] : NULL;
			if (!path)
				return OTHER_DESCRIPTOR;
			/* A handshake that never ends must not keep its path. */
			if (connection_is_open(&path->connection))
				path->used = time;
			enum reason reason = serve(copier, path, *descriptor, events[number].events);
			if (reason == TIME_IS_OVER)
				continue;
			*descriptor = path->connection.socket;
			memcpy(handshake, copier->handshake, BEGIN);
			return reason;
		}
	}
}
