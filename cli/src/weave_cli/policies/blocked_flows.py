"""What `flows` adds to the blocked connections of the present: another cause, or a remedy."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property

from weave_cli.policies.record import blame
from weave_cli.policies.record.joining import NODE, OUTSIDE, POD
from weave_cli.policies.record.offers import Offers, lacks_rule
from weave_cli.sources.answers import ask
from weave_client import End, Flow, Node, Party, ServiceError, Verdict
from weave_model.prefix import Prefix

BLOCKED = "blocked"
# A port scan must not make a follower expensive.
_ASKED_EACH_SECOND = 10


@dataclass(frozen=True, slots=True)
class Judged:
    """`excuse` says why no policy is to blame for a blocked connection."""

    flow: Flow
    excuse: str = ""


class Judge:
    """Adds what a node knows now to the reason that npc gave when it blocked a connection."""

    def __init__(self, node: Node, *, is_following: bool) -> None:
        self._node = node
        self._most_questions = _ASKED_EACH_SECOND if is_following else None

    def judged(self, flows: Sequence[Flow]) -> list[Judged]:
        """The excused ones come last."""
        # For an address outside, npc might ask the API server about the pod's resolvers.
        asked = [flow for flow in flows if flow.state == BLOCKED and flow.destination.name]
        verdicts: dict[Flow, Verdict] = {}
        with contextlib.suppress(ServiceError):
            for flow in asked[: self._most_questions]:
                ends, port = (flow.source.address, flow.destination.address), flow.destination.port
                verdicts[flow] = self._node.explain(*ends, port or None, flow.protocol)
        found = (self._judged(flow, verdicts.get(flow)) for flow in flows)
        return sorted(found, key=lambda each: bool(each.excuse))

    def _judged(self, flow: Flow, now: Verdict | None) -> Judged:
        if flow.state != BLOCKED:
            return Judged(flow)
        source, target, service = flow.source, flow.destination, flow.service
        if service and (service.address, service.port) == (target.address, target.port):
            return Judged(flow, blame.not_translated(service.name, flow.protocol, target.port))
        nameless = [Prefix.parse(end.address) for end in (source, target) if not end.name]
        if any(each.contains(address) for address in nameless for each in self._pod_ranges):
            return Judged(flow, blame.NO_POD)
        if now.is_allowed if now else any("before a policy changed" in e for e in flow.reasons):
            return Judged(flow, blame.ALLOWED_NOW)
        # The packet did not get as far as a Deny rule of the other end.
        denials = (each.reason for each in (now.decisions if now else ()) if not each.is_allowed)
        rules = (each for each in denials if not lacks_rule([each]) and each not in flow.reasons)
        return Judged(replace(flow, reasons=(*flow.reasons, *rules)))

    @cached_property
    def _pod_ranges(self) -> list[Prefix]:
        ipam = ask(self._node, "ipam").ipam
        return [Prefix.parse(each.universe) for each in ipam.families] if ipam else []


def remedies(listed: Iterable[Judged], offers: Offers) -> Iterator[str]:
    """The lines for the calls that lack a rule, the most frequent first."""
    blamed = [e.flow for e in listed if not e.excuse and lacks_rule(e.flow.reasons)]
    for flow in sorted(blamed, key=lambda each: -each.connections):
        ends = _party(flow.source), _party(flow.destination)
        yield from offers.lines(*ends, flow.protocol, flow.destination.port)


def _party(end: End) -> Party:
    if end.name.startswith("node "):
        return Party(NODE, name=end.name.removeprefix("node "))
    # The name of a pod without an object ends with its uid.
    namespace, _, name = end.name.partition(" ")[0].partition("/")
    # npc has namespaces in brackets for interfaces whose pod it does not know.
    if name and not namespace.startswith("("):
        return Party(POD, namespace, name)
    return Party(OUTSIDE, address="" if end.name else end.address, domain=end.domain)
