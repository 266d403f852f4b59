/* Copies datagrams between WireGuard on this node and the connections of TCP paths (docs/adr/0020). Python opens and ends the
 * paths, and handles all other descriptors that it waits for. One thread calls these functions. */
#include "framing.h"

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
	BUFFER = 1 << 18,
	MOST_READS = 64, /* before other paths get their turn */
	/* The kernel puts a descriptor behind the others when it has reported it. With more at once, one that Python handles and
	 * that is always ready would keep all behind it waiting. */
	MOST_EVENTS = 1,
	BEGIN = 148, /* the first message of a handshake */
	ANSWER = 92, /* the second one */
};

/* Why `copier_run` returns. */
enum reason { TIME_IS_OVER, OTHER_DESCRIPTOR, PATH_ENDED, HANDSHAKE };

struct path {
	int connection, local;
	int64_t used; /* when a datagram came last, from any side, in nanoseconds of the monotonic clock */
	/* What a full connection did not take. Then datagrams of WireGuard wait in the socket, and the kernel drops those for which
	 * it has no room. */
	uint8_t *unsent;
	size_t unsent_at, unsent_length;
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

/* `began`: the first bytes of the other node, which were read already. False if they make no sense. */
int copier_add(struct copier *copier, int connection, int local, const uint8_t *began, size_t length)
{
	int on = 1, highest = connection > local ? connection : local;
	struct path *path = calloc(1, sizeof *path);
	if (!path)
		abort();
	*path = (struct path){.connection = connection, .local = local, .used = now()};
	if (!receive(path, began, length)) {
		free(path);
		return false;
	}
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
	watch(copier, EPOLL_CTL_ADD, local, EPOLLIN);
	return true;
}

void copier_remove(struct copier *copier, int connection)
{
	struct path *path = copier->paths[connection];
	if (copier->held == path)
		copier->held = NULL;
	watch(copier, EPOLL_CTL_DEL, path->connection, 0);
	watch(copier, EPOLL_CTL_DEL, path->local, 0);
	copier->paths[path->connection] = copier->paths[path->local] = NULL;
	free(path->unsent);
	free(path->rest);
	free(path);
}

/* For how many nanoseconds no datagram has come. */
int64_t copier_unused(const struct copier *copier, int connection)
{
	return now() - copier->paths[connection]->used;
}

void copier_free(struct copier *copier)
{
	free(copier->paths);
	free(copier);
}

/* False at the end of the connection. */
static bool put(const struct copier *copier, struct path *path, const uint8_t *bytes, size_t length)
{
	ssize_t sent = send(path->connection, bytes, length, MSG_DONTWAIT | MSG_NOSIGNAL);
	if (sent < 0 && errno != EAGAIN)
		return false;
	size_t done = sent < 0 ? 0 : (size_t)sent;
	if (path->unsent) {
		path->unsent_at += done;
		if (done == length) {
			free(path->unsent);
			path->unsent = NULL;
			watch(copier, EPOLL_CTL_ADD, path->local, EPOLLIN);
			watch(copier, EPOLL_CTL_MOD, path->connection, EPOLLIN);
		}
	} else if (done < length) {
		path->unsent_at = 0;
		path->unsent_length = length - done;
		path->unsent = copy_of(bytes + done, path->unsent_length);
		watch(copier, EPOLL_CTL_DEL, path->local, 0);
		watch(copier, EPOLL_CTL_MOD, path->connection, EPOLLIN | EPOLLOUT);
	}
	return true;
}

static bool is_handshake(const uint8_t *datagram, size_t length)
{
	return (length == BEGIN && !memcmp(datagram, "\1\0\0\0", 4)) || (length == ANSWER && !memcmp(datagram, "\2\0\0\0", 4));
}

/* From WireGuard to the other node. */
static enum reason send_datagrams(struct copier *copier, struct path *path)
{
	size_t used = 0;
	for (int reads = 0; reads < MOST_READS && used + LONGEST_READ <= BUFFER; reads++) {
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
	size_t before = path->rest_length;
	if (before)
		memcpy(copier->buffer, path->rest, before);
	ssize_t length = recv(path->connection, copier->buffer + before, BUFFER - before, MSG_DONTWAIT);
	if (length <= 0)
		return length < 0 && errno == EAGAIN;
	free(path->rest);
	path->rest = NULL;
	return receive(path, copier->buffer, before + (size_t)length);
}

static enum reason serve(struct copier *copier, struct path *path, int descriptor, uint32_t events)
{
	if (descriptor == path->local)
		return send_datagrams(copier, path);
	if (events & EPOLLOUT && path->unsent &&
	    !put(copier, path, path->unsent + path->unsent_at, path->unsent_length - path->unsent_at))
		return PATH_ENDED;
	return !(events & ~(uint32_t)EPOLLOUT) || receive_datagrams(copier, path) ? TIME_IS_OVER : PATH_ENDED;
}

/* Copies until Python has to do something, or `until`. `descriptor`: the one it concerns; that of the connection for a path.
 * `handshake`: gets a message of a handshake. */
int copier_run(struct copier *copier, int64_t until, int *descriptor, uint8_t *handshake)
{
	struct epoll_event events[MOST_EVENTS];
	struct path *held = copier->held;
	copier->held = NULL;
	if (held && !put(copier, held, copier->buffer, copier->held_length)) {
		*descriptor = held->connection;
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
			path->used = time;
			enum reason reason = serve(copier, path, *descriptor, events[number].events);
			if (reason == TIME_IS_OVER)
				continue;
			*descriptor = path->connection;
			memcpy(handshake, copier->handshake, BEGIN);
			return reason;
		}
	}
}
