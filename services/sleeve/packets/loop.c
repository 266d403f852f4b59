/* One thread carries both directions. A packet for a pod often causes one from it at once, such as an acknowledgement of TCP.
 * This thread finds it without waking another one. A second thread takes over the sending when both directions are busy. */
#include "loop.h"

#include "pace.h"

#include <poll.h>
#include <sched.h>
#include <stdlib.h>
#include <sys/eventfd.h>
#include <unistd.h>

enum { TUN, UDP, SOURCES };
enum { BUSY_BYTES = 32 << 10, CALM_MS = 20 };

struct sender {
	struct device *device;
	struct outgoing *outgoing;
	pthread_mutex_t *lock;
	pthread_t thread;
	int ended; /* an eventfd, which the thread writes to at its end */
};

/* Returns whether there is a backlog now. A real-time policy that the operator has set stays. */
static bool choose_policy(struct pace *pace, int bytes, bool had_backlog)
{
	bool has_backlog = pace_carried(pace, bytes, device_now());
	if (has_backlog != had_backlog && sched_getscheduler(0) == (had_backlog ? SCHED_BATCH : SCHED_OTHER))
		sched_setscheduler(0, has_backlog ? SCHED_BATCH : SCHED_OTHER, &(struct sched_param){0});
	return has_backlog;
}

static void *send_while_busy(void *given)
{
	const struct sender *sender = given;
	struct pollfd tun = {.fd = sender->device->tun, .events = POLLIN};
	int64_t busy_at = device_now();
	struct pace pace = {0};
	/* A thread begins with the policy of the one that started it. */
	bool has_backlog = choose_policy(&pace, 0, true);
	pthread_mutex_lock(sender->lock);
	while (device_now() - busy_at < CALM_MS * 1000000ll) {
		poll(&tun, 1, has_backlog ? PACE_BACKLOG_MS : CALM_MS);
		int sent = outgoing_turn(sender->device, sender->outgoing, false);
		if (sent < 0)
			break;
		has_backlog = choose_policy(&pace, sent, has_backlog);
		if (sent >= BUSY_BYTES)
			busy_at = device_now();
	}
	pthread_mutex_unlock(sender->lock);
	eventfd_write(sender->ended, 1);
	return NULL;
}

static bool look(struct pollfd sources[SOURCES], struct pace *pace)
{
	int64_t began = device_now();
	bool has_found;
	/* The program that got the last packet may wait for this processor. */
	if (pace_is_light(pace))
		sched_yield();
	while (!(has_found = poll(sources, SOURCES, 0) > 0) && device_now() - began < PACE_LOOK)
		sched_yield();
	pace_looked(pace, device_now() - began, has_found);
	return has_found;
}

/* False if no packet came in time. A `limit_ms` of -1 is no limit. */
static bool wait_for(struct pollfd sources[SOURCES], struct pace *pace, int limit_ms)
{
	if (pace_is_quick(pace) && look(sources, pace))
		return true;
	int64_t began = device_now();
	int found = poll(sources, SOURCES, limit_ms);
	pace_slept(pace, device_now() - began);
	return found != 0;
}

/* Packets of pods end the rest. */
static void rest(struct pollfd sources[SOURCES], struct pace *pace)
{
	pace_wasted(pace);
	ppoll(&sources[TUN], 1, &(struct timespec){.tv_nsec = PACE_REST}, NULL);
}

/* Returns the bytes of authentic messages. */
static int receive(struct device *device, struct incoming *incoming, struct pollfd sources[SOURCES], struct pace *pace)
{
	if (!sources[UDP].revents)
		return 0;
	struct received received = incoming_turn(device, incoming, pace_is_light(pace));
	/* A rest with a full socket would let the junk displace the packets of peers. */
	if (!received.bytes && received.is_drained)
		rest(sources, pace);
	return received.bytes;
}

void device_carry_packets(struct device *device)
{
	struct held *held = held_take(&device->table->held, device_now());
	struct sender sender = {.lock = &held->sender, .device = device, .outgoing = outgoing_open(device, held->outgoing), .ended = eventfd(0, EFD_CLOEXEC)};
	struct incoming *incoming = incoming_open(device, held->incoming);
	held_resumed(held);
	struct pollfd sources[SOURCES] = {[TUN] = {device->tun, POLLIN, 0}, [UDP] = {device->udp, POLLIN, 0}};
	struct pace pace = {0};
	if (sender.ended < 0)
		abort();
	for (bool has_backlog = false;;) {
		bool has_packets = wait_for(sources, &pace, has_backlog ? PACE_BACKLOG_MS : -1);
		has_backlog = choose_policy(&pace, 0, has_backlog);
		held->used_at = device_now();
		if (!has_packets)
			continue;
		int received = receive(device, incoming, sources, &pace);
		/* While the second thread has the TUN device, this one waits for its end instead. */
		if (sources[TUN].fd == sender.ended) {
			eventfd_t count;
			has_backlog = choose_policy(&pace, received, has_backlog);
			if (!sources[TUN].revents || eventfd_read(sender.ended, &count))
				continue;
			pthread_join(sender.thread, NULL);
			sources[TUN].fd = device->tun;
		}
		int sent = outgoing_turn(device, sender.outgoing, pace_is_light(&pace));
		if (sent < 0)
			break;
		has_backlog = choose_policy(&pace, sent + received, has_backlog);
		if (sent >= BUSY_BYTES && received >= BUSY_BYTES && !pthread_create(&sender.thread, NULL, send_while_busy, &sender))
			sources[TUN].fd = sender.ended;
	}
	close(sender.ended);
	incoming_close(incoming);
	outgoing_close(sender.outgoing);
	held_release(held, &device->table->held);
}
