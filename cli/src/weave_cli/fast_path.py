"""`weave fastpath`: shows whether packets of known connections use the fast path of this node."""

from __future__ import annotations

from weave_cli.answers import Answers


def fast_path(answers: Answers) -> str:
    """The state, the numbers of packets, and the devices that are left alone."""
    router = answers.router
    if router is None:
        return answers.problems["router"]
    found = router.fast_path
    if found.reason:
        return f"No fast path on this node: {found.reason}."
    lines = [
        "Known connections use the fast path. Packets since the router started:",
        f"{found.sent:>14,} to other nodes",
        f"{found.received:>14,} from other nodes",
        f"{found.local:>14,} between pods of this node",
        f"{found.missed:>14,} on the normal path, because their connection was unknown",
        f"{found.stale:>14,} on the normal path, to check their connection again",
        f"Connections were stored or renewed {found.learned:,} times.",
    ]
    lines += [f"{device.name}: left alone, {device.reason}" for device in found.left_alone]
    return "\n".join(lines)
