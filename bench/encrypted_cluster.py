"""Rows of `make bench-encryption` for which all services run on two nodes.

They run on the kernel of this machine, because the virtual machine is too slow for these rates. If
it has no WireGuard, the nodes encrypt in user space.
"""

from __future__ import annotations

import contextlib
import sys
import time
from collections.abc import Callable, Iterator
from functools import partial

from bench.figures import Row, command_line, exit_status, markdown
from bench.stream import counters, retransmissions
from bench.throughput import Way
from tests.debian_kernel.underlay import count
from tests.lab.encryption.encrypted_lab import (
    encrypted_lab,
    is_encrypted,
    start,
    until,
    wait,
    wire,
)
from tests.lab.encryption.test_encrypted_cluster import (
    NEW_SECRET,
    SECRET,
    change,
    is_lost,
    rotate_keys,
)
from weave_lab import Lab
from weave_lab.flows import FlowCount
from weave_lab.pods import Pod
from weave_lab.traffic import flowing
from weave_router.core import naming
from weave_router.kernel.host.wireguard import WireguardDevices

_NAME = "bench-wg"
# 250 echoes a second, if the processor is fast enough.
_INTERVAL_S = 0.004
# The nodes have more to do in the rows about unencrypted packets.
_SLOW_INTERVAL_S = 0.02
_LATE_S = 30.0
# How long a state lasts after the nodes have reached it.
_HOLD_S = 3
# Both pods together send more than 5,000 echoes in this time.
_ROTATION_S = 20
_STREAM_MBIT = 20


def switch() -> list[Row]:
    """Echoes and a TCP stream while a cluster that has never encrypted goes to `on` and back."""
    environment = {"WEAVE_ENCRYPTION": "off"}
    with encrypted_lab(_NAME, SECRET, variables=environment) as lab:
        client, server = _pods(lab)
        until(partial(is_lost, client, server))

        def there_and_back() -> None:
            for mode in ("on", "off"):
                change(lab, "n1", mode)
                time.sleep(_HOLD_S)

        way = Way("weave-net", server.enter(), client.enter(), server.address)
        with _echoes(lab, _INTERVAL_S) as counts:
            repeated = retransmissions(way, _STREAM_MBIT, there_and_back)
    return [_lost("a switch off -> on -> off", counts), repeated]


def rotation() -> list[Row]:
    """Echoes while the keys of the nodes change, and while the secret of the mesh changes."""
    with encrypted_lab(_NAME, SECRET) as lab:
        wait(lab, is_encrypted)
        rows = []
        for what, rotate in (("the keys", rotate_keys), ("the secret", _rotate_secret)):
            with _echoes(lab, _INTERVAL_S) as counts:
                end = time.monotonic() + _ROTATION_S
                rotate(lab)
                time.sleep(max(_HOLD_S, end - time.monotonic()))
            rows.append(_lost(f"a change of {what}", counts))
    return rows


def leaks() -> list[Row]:
    """Unencrypted packets on the underlay in mode `on`, while the pods send echoes."""
    with encrypted_lab(_NAME, SECRET) as lab, _echoes(lab, _SLOW_INTERVAL_S):
        # The counters are older than the services.
        at_start = _captured(lab, "from the start of the nodes", lambda: None, since=(0, 0))
        rows = [
            at_start,
            _captured(lab, "after `ip link del weave-wg`", partial(_delete_device, lab)),
            _captured(lab, "during kill -9 and start of a router", partial(_kill_router, lab)),
        ]
        change(lab, "n1", "off")
        control = _captured(lab, "in mode `off` (control)", lambda: None)
        change(lab, "n1", "on")
        rows.append(_captured(lab, "after the change from `off` to `on`", lambda: None))
    return [*rows, Row(control.measure, control.ours, "", control.figure, 1, is_at_least=True)]


def _captured(
    lab: Lab, when: str, fault: Callable[[], None], since: tuple[int, int] | None = None
) -> Row:
    """Counts from the fault until the pods have reached each other for a while."""
    clear, encrypted = since or _packets(lab)
    fault()
    until(partial(is_lost, *_pods(lab)))
    time.sleep(_HOLD_S)
    now = _packets(lab)
    clear, encrypted = now[0] - clear, now[1] - encrypted
    return Row(f"unencrypted packets {when}", f"{clear} of {clear + encrypted}", "", clear, 0)


def _packets(lab: Lab) -> tuple[int, int]:
    return count(wire(lab), "clear"), count(wire(lab), "encrypted")


def _delete_device(lab: Lab) -> None:
    lab.node("n1").exec(["ip", "link", "del", naming.wireguard(0)]).check_returncode()


def _kill_router(lab: Lab) -> None:
    lab.node("n1").kill("router")
    start(lab.node("n1"))
    wait(lab, is_encrypted)


def _rotate_secret(lab: Lab) -> None:
    """The new secret counts only in new sessions, so the keys change afterwards."""
    new = {"WEAVE_PASSWORD": NEW_SECRET}
    for name, environment in (("n1", new | {"WEAVE_PASSWORD_PREVIOUS": SECRET}), ("n2", new)):
        lab.node(name).stop("gossip")
        start(lab.node(name), environment=environment)
    wait(lab, is_encrypted)
    rotate_keys(lab)


def _pods(lab: Lab) -> tuple[Pod, Pod]:
    here, there = (node.pod("a") for node in lab.nodes())
    return here, there


@contextlib.contextmanager
def _echoes(lab: Lab, interval_s: float) -> Iterator[list[FlowCount]]:
    """Both pods send echoes during the block. The list has the counts afterwards."""
    here, there = _pods(lab)
    counts: list[FlowCount] = []
    before = [_answers(pod) for pod in (here, there)]
    with flowing([(here, there), (there, here)], interval_s, _LATE_S) as stop:
        for pod, answers in zip((here, there), before, strict=True):
            until(partial(_has_no_more_answers, pod, answers))
        yield counts
        counts += stop()


def _lost(during: str, counts: list[FlowCount]) -> Row:
    lost, sent = sum(each.lost for each in counts), sum(each.sent for each in counts)
    return Row(f"echoes lost in both directions during {during}", f"{lost} of {sent}", "", lost, 0)


def _answers(pod: Pod) -> int:
    return counters(pod.enter(), "Icmp")["InEchoReps"]


def _has_no_more_answers(pod: Pod, before: int) -> bool:
    return _answers(pod) == before


def main() -> int:
    """Prints the table. Returns the exit status."""
    groups = {"switch": switch, "leaks": leaks, "rotation": rotation}
    parser = command_line("bench.encrypted_cluster", __doc__)
    parser.add_argument("group", choices=groups, help="the rows to measure")
    options = parser.parse_args()
    rows = groups[options.group]()
    print(markdown(rows, check=options.check))
    print("WireGuard ran in", "the kernel." if WireguardDevices.is_possible() else "user space.")
    return exit_status(rows, check=options.check)


if __name__ == "__main__":
    sys.exit(main())
