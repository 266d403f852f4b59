"""`weave policy`: explains verdicts, shows blocked connections, and checks the kernel's rules."""

from __future__ import annotations

from collections.abc import Iterator

from weave.npc.v1 import npc_pb2
from weave_cli.console import reader, terminal
from weave_cli.console.text import printable
from weave_cli.policies import traffic
from weave_client import ANSWER_TIMEOUT_S, Drop, Node, calls, errors_of

# Reading a large table back takes seconds on a busy machine.
_VERIFY_TIMEOUT_S = 60.0


def explain(node: Node, source: str, destination: str, port: str) -> tuple[str, int]:
    """Returns the verdict for each end, and the exit status: 1 if the connection is denied, or
    if the source cannot use the domain name.

    `port` is `5432`, `5432/UDP` or empty for ICMP.
    """
    protocol, number = traffic.parse(port)
    request = npc_pb2.ExplainRequest(
        source=source, destination=destination, protocol=protocol, port=number
    )
    with errors_of("npc"):
        answer = node.npc.Explain(request, timeout=ANSWER_TIMEOUT_S)
    lines = [f"{'allowed' if answer.allowed else 'DENIED'}: {answer.connection}"]
    for direction in answer.directions:
        lines.append(f"  {direction.text}")
        if direction.nearest:
            lines.append(f"    nearest: {direction.nearest}")
    for note in answer.notes:
        advice = f". {note.advice}" if note.advice else ""
        lines.append(f"  {'BUT' if note.stops else 'note'}: {note.text}{advice}")
    is_stopped = not answer.allowed or any(note.stops for note in answer.notes)
    return "\n".join(map(printable, lines)), int(is_stopped)


def verify(node: Node) -> tuple[str, int]:
    """Compares the kernel with the policies and repairs it. The exit status is 1 after a repair."""
    with errors_of("npc"):
        answer = node.npc.Verify(npc_pb2.VerifyRequest(), timeout=_VERIFY_TIMEOUT_S)
    if not answer.differences:
        return "the kernel has all policy rules", 0
    return "\n".join(f"repaired: {each}" for each in answer.differences), 1


def drops(node: Node, *, follow: bool) -> tuple[str, int]:
    """Prints the latest blocked connections, then what staged policies would block.

    With `follow` it also prints new ones, until the user interrupts it.
    """
    if not follow:
        return "\n".join(_known_drops(node)) or "no connection was blocked since npc started", 0
    reader.end_watches_with_it(node)
    for line in followed_drops(node):
        terminal.say(line)
    return "", 0


def followed_drops(node: Node) -> Iterator[str]:
    """Yields the lines for the latest blocked connections, and then for each new one."""
    yield from _known_drops(node) or [""]
    for drop in node.watch_drops():
        yield from _drop_lines(drop)


def _known_drops(node: Node) -> list[str]:
    with errors_of("npc"):
        known = node.npc.ListDrops(npc_pb2.ListDropsRequest(), timeout=ANSWER_TIMEOUT_S)
    lines = [line for drop in calls.drops().read(known) for line in _drop_lines(drop)]
    if known.resets:
        resets = f"{known.resets} reset{'s' * (known.resets > 1)}"
        lines += [""] * bool(lines) + [f"{resets} for TCP connections that conntrack has forgotten"]
    if known.staged:
        lines += ["", "new connections that staged policies would have blocked on this node:"]
        lines += [f"{staged.connections:>8} {staged.policy}" for staged in known.staged]
    return lines


def _drop_lines(drop: Drop) -> Iterator[str]:
    would = "would drop: " if drop.is_staged else ""
    yield f"{drop.time.astimezone():%H:%M:%S} {would}{printable(drop.connection)}"
    yield f"  {printable(drop.reason)}"
    if drop.nearest:
        yield f"    nearest: {drop.nearest}"
