"""The one rule: five seconds after a disturbance each client is right, or `status` names the cause.

No message excuses forbidden traffic, unless both npc and the router are down.
"""

import re
import threading
import time
from collections import defaultdict

from tests.disturbances.clients import PATIENCE_ROUNDS, ROUND_S, Holder
from tests.disturbances.disturbances import Breaks
from tests.disturbances.promises import CHECKS

LIMIT_S = 5.0
# For a new lab, and for the end of a fault that the status names.
_RECOVERY_S = 30.0
# A client is right if the packets of two rounds had no fault.
_QUIET_S = (PATIENCE_ROUNDS + 2) * ROUND_S
# `weave status` needs time to start, and a client to notice a fault and look its name up again.
_REACTION_S = 2.0


def assert_calm(site):
    """Returns when all promises hold."""
    _let_reconnect(site, Breaks.ALL)
    faults = _watch(site, _RECOVERY_S)
    assert not faults, _describe("without a disturbance", faults, site.status())


def assert_rule(site, disturbances, pause_s=0.0):
    """Each disturbance begins while those before it last. The site is calm afterwards."""
    _let_reconnect(site, max(each.breaks for each in disturbances))
    for prepare in (each.prepare for each in disturbances if each.prepare):
        prepare(site)
    for each in disturbances:
        _perform(site, each.begin)
        time.sleep(pause_s if each is not disturbances[-1] else 0)
    was_excused = _judge(site, disturbances, is_over=False)
    if lasting := [each for each in disturbances if each.end]:
        for each in lasting:
            _perform(site, each.end)
        was_excused = _judge(site, disturbances, is_over=True)
    if was_excused:
        assert_calm(site)


def _judge(site, disturbances, *, is_over):
    """Returns whether a message was needed."""
    is_slow = not is_over and any(each.is_slow for each in disturbances)
    at_the_limit = []
    look = threading.Timer(LIMIT_S - _REACTION_S, lambda: at_the_limit.append(site.status()))
    look.start()
    try:
        faults = _watch(site, LIMIT_S, at_least_s=LIMIT_S * is_slow)
    finally:
        look.cancel()
        look.join()
    if not faults:
        return False
    status = site.status()
    left = [each for each in faults if not _is_excused(each, disturbances, status, is_over)]
    if left and all(_is_excused(e, disturbances, "".join(at_the_limit), is_over) for e in left):
        # The cause has ended while the clients were judged. From then on the rule applies again.
        _let_reconnect(site, Breaks.ALL)
        left = _watch(site, LIMIT_S)
    assert not left, _describe("after the end" if is_over else "after the beginning", left, status)
    print(_describe("named in the status", faults, ""))
    # TCP backs off during a long outage.
    _let_reconnect(site, Breaks.ALL)
    return True


def _is_excused(fault, disturbances, status, is_over):
    name, _, is_forbidden = fault
    ended = {service for each in disturbances for service in each.ends}
    if is_forbidden and (is_over or not {"npc", "router"} <= ended):
        return False
    # Steady clients need the services only for repairs.
    if name not in CHECKS and all(each.ends for each in disturbances):
        return False
    causes = (each.cause for each in disturbances if name.startswith(each.excuses))
    return any(cause and re.search(cause, status) for cause in causes)


def _watch(site, limit_s, at_least_s=0.0):
    """Name, fault and `is_forbidden` of what is wrong after the limit. Ends early if none is."""
    began = time.monotonic()
    deadline, clients = began + limit_s, site.traffic.clients
    while (now := time.monotonic()) < deadline + _QUIET_S:
        last = max(began, *(each.wrong_at for each in clients))
        if now >= max(last + _QUIET_S, began + at_least_s) and not _failed_checks(site):
            print(f"all clients were right after {last - began:.1f} s")
            return []
        site.look_up_if_due()
        site.traffic.wait_for_round()
    wrong = [
        (each.name, each.fault, each.is_forbidden) for each in clients if each.wrong_at > deadline
    ]
    return wrong + _failed_checks(site)


def _failed_checks(site):
    found = ((name, check.fault(site), check.is_forbidden) for name, check in CHECKS.items())
    return [each for each in found if each[1]]


def _let_reconnect(site, breaks):
    for each in site.traffic.clients:
        if isinstance(each, Holder):
            each.may_reconnect = breaks >= (
                Breaks.TRANSLATED if each.way.is_translated else Breaks.ALL
            )


def _perform(site, step):
    if isinstance(step, str):
        site.programs.run(step)
    else:
        step(site)
    site.sync_services()


def _describe(when, faults, status):
    grouped = defaultdict(list)
    for name, fault, _ in faults:
        promise, _, client = name.partition(", ")
        grouped[f"{promise}: {fault}"].append(client)
    lines = (f"- {text} ({', '.join(clients)})" for text, clients in grouped.items())
    return "\n".join([f"{when}:", *lines, status])
