"""`weave fastpath`: shows whether packets of known connections use the fast path of this node."""

from __future__ import annotations

from weave.router.v1 import router_pb2
from weave_cli.sources.answers import Answers
from weave_runtime.problems.problem_list import some

FastPath = router_pb2.GetStatusResponse.FastPath


def summary(found: FastPath) -> str:
    """The value of the line in `weave status`. Empty while the option is off."""
    if found.is_off:
        return ""
    if found.reason:
        return f"not in use: {found.reason}"
    state = "in use" if _is_used(found) else "no packet has taken it yet"
    return f"{state}; it leaves out {_left_out(found)}" if found.left_alone else state


def fast_path(answers: Answers) -> str:
    """The state, the numbers of packets, and the devices that are left alone."""
    router = answers.router
    if router is None:
        return answers.problems["router"]
    found = router.fast_path
    if found.reason:
        return f"No fast path on this node: {found.reason}."
    state = "No packet has taken the fast path yet."
    if _is_used(found):
        state = "Known connections use the fast path."
    if found.left_alone:
        state += f" It leaves out {_left_out(found)}."
    lines = [
        f"{state} Packets since the router started:",
        f"{found.sent:>14,} to other nodes",
        f"{found.received:>14,} from other nodes",
        f"{found.local:>14,} between pods of this node",
        f"{found.missed:>14,} on the normal path, because their connection was unknown",
        f"{found.stale:>14,} on the normal path, to check their connection again",
        f"{found.wrapped:>14,} on the normal path, but sent with a cached VXLAN header",
        f"{found.unwrapped:>14,} on the normal path, but taken out of VXLAN at the NIC",
        f"Connections were stored or renewed {found.learned:,} times.",
    ]
    lines += [f"{device.name}: left alone, {device.reason}" for device in found.left_alone]
    return "\n".join(lines)


def _is_used(found: FastPath) -> bool:
    return bool(found.sent or found.received or found.local)


def _left_out(found: FastPath) -> str:
    return some([device.name for device in found.left_alone])
