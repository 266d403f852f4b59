/* Tests of what a process takes over from the last one. The first failure ends the program with a message. */
#include "outgoing.c"

#include <signal.h>
#include <sys/wait.h>

#undef NDEBUG
#include <assert.h>

/* Runs the statements in a process that is killed afterwards. */
#define BEFORE_A_KILL(...) \
	do { \
		int status; \
		if (!fork()) { \
			__VA_ARGS__; \
			raise(SIGKILL); \
		} \
		assert(wait(&status) > 0 && WTERMSIG(status) == SIGKILL); \
	} while (0)

enum { NOW = 1000 };
/* An empty datagram of UDP, as the TUN device gives it. */
static const uint8_t FRAME[IP_AT + 28] = {[IP_AT] = 0x45, [IP_AT + 3] = 28, [IP_AT + 9] = IPPROTO_UDP};

static struct table *table;
static struct held *held;
static struct waiting *waiting;

static void leave_packets(void)
{
	BEFORE_A_KILL(held_resumed(held_take(held, NOW)); pthread_mutex_lock(&held->sender); held->outgoing[0] = held->incoming[0] = 1);
}

static bool finds_packets(int64_t now)
{
	assert(held_take(held, now) == held && held->outgoing[0] == held->incoming[0]);
	return held->outgoing[0];
}

static void recent_packets_stay(void)
{
	leave_packets();
	assert(finds_packets(NOW + HELD_OLDEST));
}

static void old_packets_are_dropped(void)
{
	leave_packets();
	assert(!finds_packets(NOW + HELD_OLDEST + 1));
}

static void packets_of_another_version_are_dropped(void)
{
	leave_packets();
	held->version++;
	assert(!finds_packets(NOW));
}

static void packets_that_end_two_processes_are_dropped(void)
{
	leave_packets();
	BEFORE_A_KILL(held_take(held, NOW));
	assert(!finds_packets(NOW));
}

static void running_threads_keep_their_buffers(void)
{
	held_take(held, NOW);
	BEFORE_A_KILL(assert(held_take(held, NOW) != held));
	pthread_mutex_lock(&held->sender);
	held_release(held, held);
	BEFORE_A_KILL(assert(held_take(held, NOW) != held));
}

static void frame_that_may_be_incomplete_is_dropped(void)
{
	struct device device = {.table = table, .events = -1};
	struct outgoing *outgoing = (void *)held->outgoing;
	table->range_count = 1;
	memset(table->ranges[0].last, 0xff, 16);
	for (uint32_t is_locked = 0; is_locked < 2; is_locked++) {
		memcpy(outgoing->around + UNIT_BEFORE, FRAME, sizeof FRAME);
		outgoing->is_locked = is_locked;
		outgoing_close(outgoing_open(&device, outgoing));
		assert(table->peers[0].waiting == is_locked);
	}
}

static uint32_t count_waiting(uint32_t peer, int64_t now)
{
	uint32_t count = 0, at = 0;
	waiting_lock(waiting);
	for (const struct waiting_frame *frame; (frame = waiting_next(waiting, peer, &at, now)); count++)
		assert(frame->length == sizeof FRAME && !memcmp(frame->bytes, FRAME, sizeof FRAME));
	waiting_unlock(waiting);
	return count;
}

static void waiting_frame_is_tried_twice_and_never_late(void)
{
	waiting_add(waiting, 1, FRAME, sizeof FRAME, NOW);
	assert(count_waiting(1, NOW + HELD_OLDEST + 1) == 0);
	for (int attempt = 1; attempt <= 3; attempt++)
		BEFORE_A_KILL(assert(count_waiting(1, NOW) == (attempt < 3)));
}

static void frames_stay_if_the_session_has_ended(void)
{
	struct device device = {.table = table, .events = -1};
	keep_for_session(&device, 0, FRAME, sizeof FRAME);
	assert(device_send_waiting(&device, 0) == 0 && count_waiting(0, device_now()) == 1);
}

static void full_list_has_room_after_a_removal(void)
{
	for (size_t bytes = 0; bytes < 2 * WAITING_BYTES; bytes += sizeof FRAME)
		waiting_add(waiting, 1, FRAME, sizeof FRAME, NOW);
	assert(count_waiting(1, NOW) * sizeof FRAME < WAITING_BYTES);
	waiting_remove(waiting, 1);
	assert(!memmem(waiting->lists, sizeof waiting->lists, FRAME, sizeof FRAME));
	waiting_add(waiting, 2, FRAME, sizeof FRAME, NOW);
	assert(count_waiting(2, NOW) == 1);
}

static void add_and_remove_forever(void)
{
	for (waiting_lock(waiting);; waiting_remove(waiting, 2))
		waiting_add(waiting, 2, FRAME, sizeof FRAME, NOW);
}

static void kill_during_a_removal_keeps_other_frames(void)
{
	enum { KILLS = 300 };
	for (int kills = 0; kills < KILLS; kills++) {
		waiting_add(waiting, 1, FRAME, sizeof FRAME, NOW);
		pid_t child = fork();
		assert(child >= 0);
		if (!child)
			add_and_remove_forever();
		usleep(2000);
		assert(!kill(child, SIGKILL) && wait(NULL) == child);
	}
	assert(count_waiting(1, NOW) == KILLS);
}

int main(void)
{
	void (*const tests[])(void) = {
		recent_packets_stay,
		old_packets_are_dropped,
		packets_of_another_version_are_dropped,
		packets_that_end_two_processes_are_dropped,
		running_threads_keep_their_buffers,
		frame_that_may_be_incomplete_is_dropped,
		waiting_frame_is_tried_twice_and_never_late,
		frames_stay_if_the_session_has_ended,
		full_list_has_room_after_a_removal,
		kill_during_a_removal_keeps_other_frames,
	};
	for (size_t test = 0; test < sizeof tests / sizeof *tests; test++) {
		table = mmap(NULL, sizeof *table, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
		held = &table->held;
		waiting = &table->waiting;
		waiting_open(waiting);
		tests[test]();
	}
	return 0;
}
