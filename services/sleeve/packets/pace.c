#include "pace.h"

enum { ENOUGH = 16, MOST = 64, FOUND = 8, MISSED = -8, BUSY = -256, LONG = 1000000 };
enum { LIGHT_BYTES = 1500, LIGHT_TURNS = 16 };

static void add(struct pace *pace, int credit)
{
	pace->credit = pace->credit + credit < MOST ? pace->credit + credit : MOST;
}

bool pace_is_light(const struct pace *pace)
{
	return pace->light_turns == LIGHT_TURNS;
}

bool pace_is_quick(const struct pace *pace)
{
	return pace->credit >= ENOUGH;
}

void pace_looked(struct pace *pace, int64_t time, bool has_found)
{
	/* On a busy processor, a thread that sleeps gets its turn sooner than one that gives way. */
	if (time >= LONG)
		pace->credit = BUSY;
	else
		add(pace, has_found ? FOUND : MISSED);
}

void pace_slept(struct pace *pace, int64_t time)
{
	if (time < LONG)
		add(pace, 1);
	else if (pace->credit > 0)
		pace->credit = 0;
}

void pace_wasted(struct pace *pace)
{
	if (pace->credit > 0)
		pace->credit = 0;
}

bool pace_carried(struct pace *pace, int bytes, int64_t now)
{
	if (bytes > LIGHT_BYTES)
		pace->light_turns = 0;
	else if (bytes && !pace_is_light(pace))
		pace->light_turns++;
	if (bytes >= PACE_BACKLOG_BYTES)
		pace->backlog_until = now + PACE_BACKLOG_MS * 1000000ll;
	return now < pace->backlog_until;
}
