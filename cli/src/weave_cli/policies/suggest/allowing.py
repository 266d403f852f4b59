"""`policy allow` without its input and output: the rules of both ends for one call."""

from __future__ import annotations

import datetime as dt
import re
import zlib
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from weave_cli.console.failure import Unusable
from weave_cli.policies.record import words
from weave_cli.policies.record.facts import Facts, Port
from weave_cli.policies.record.joining import NODE, OUTSIDE, POD, Joined, Link
from weave_cli.policies.suggest import policy_text
from weave_cli.policies.suggest.drafts import Draft, Drafts
from weave_cli.policies.suggest.needs import ADDRESSES, ANYONE, Advisor, Need, Subnets, Who
from weave_cli.policies.suggest.policies import (
    CALL_PREFIX,
    CLUSTER,
    EGRESS,
    INGRESS,
    PLAIN,
    STAGE,
    WAYS,
    Block,
    Policies,
    Policy,
    is_within,
    with_example,
)
from weave_cli.policies.suggest.rules import (
    empty_name_policy,
    empty_policy,
    name_rules,
    plain_rules,
)
from weave_cli.policies.suggest.suggestion import subnets_of
from weave_cli.policies.suggest.verdicts import Call, verdicts
from weave_cli.policies.suggest.workloads import Workloads
from weave_client import Party
from weave_model.workloads import Workload
from weave_policy.tiers import Judgement, Reason

# With the networks of cloud metadata, and those that are not unicast.
_NOT_PUBLIC = (
    Block.of(
        "0.0.0.0/0",
        ("10.0.0.0/8", "100.64.0.0/10", "169.254.0.0/16", "172.16.0.0/12", "192.168.0.0/16"),
    ),
    Block.of("2000::/3"),
)
_NAME = re.compile(r"[a-z0-9]+((-+|\.)[a-z0-9]+)*")
_LONGEST_NAME = 150
# A call that is only wanted has no time.
_NEVER = dt.datetime.fromtimestamp(0, dt.UTC)


@dataclass(slots=True)
class Allowance:
    """`is_enough` is false if the call stays blocked, also for only some pods."""

    lines: list[str] = field(default_factory=list)
    remarks: list[str] = field(default_factory=list)
    is_enough: bool = True


class Allower:
    """`policies` are those of the cluster. With `api_version`, a rule can have a domain name."""

    def __init__(
        self,
        joined: Joined,
        facts: Facts,
        known: Workloads,
        policies: Sequence[Policy],
        subnets: Subnets,
        api_version: str = "",
    ) -> None:
        self._joined, self._known, self._api_version = joined, known, api_version
        self._present = Policies(known, policies)
        suggested = [each for each in policies if each.is_suggested]
        self._advisor = Advisor(joined, facts, Policies(known), subnets_of(suggested, subnets))
        self._drafts = Drafts(Policies(known), self._present, api_version)

    def allow(self, source: Party, destination: Party, port: Port) -> Allowance:
        """An outside party has an address, a CIDR or a domain name, or stands for all."""
        made = Allowance()
        link = Link(source, destination, *port, 1, 0, 0, _NEVER, (), False, None, ())
        if source.kind == POD:
            own = self._known.of(source)
            self._add(made, own, EGRESS, destination, self._of_client(link))
        if destination.kind == POD:
            own = self._known.of(destination)
            self._add(made, own, INGRESS, source, self._of_server(own, link))
        return made

    def _of_client(self, link: Link) -> list[Need]:
        needs, target = self._advisor.of_client([link]), link.destination
        if target.kind != OUTSIDE or target.address:
            return needs
        if not target.domain:
            who = Who(ANYONE, tuple(self._public(each) for each in _NOT_PUBLIC))
        else:
            seen = (
                e.destination for e in self._joined.links if e.destination.domain == target.domain
            )
            who = Who(
                ADDRESSES,
                tuple({Block.of(e.address): None for e in seen if e.address}),
                target.domain,
            )
        return [need._replace(who=who) if need.link else need for need in needs]

    def _public(self, block: Block) -> Block:
        pods = (each for wide in self._advisor.anyone for each in wide.exceptions)
        inside = (each for each in pods if is_within(each, block.network))
        further = (e for e in inside if not any(is_within(e, hole) for hole in block.exceptions))
        return block._replace(exceptions=(*block.exceptions, *further))

    def _of_server(self, own: Workload, link: Link) -> list[Need]:
        port, source = (link.protocol, link.port), link.source
        if source.kind == OUTSIDE and source.address:
            # The user has named this client, so the rule has no other.
            return [Need(INGRESS, Who(ADDRESSES, (Block.of(source.address),)), port)]
        needs = list(self._advisor.of_server(own, [link]))
        if source.kind == NODE:
            return [need._replace(who=self._advisor.nodes) for need in needs]
        return needs

    def _add(
        self, made: Allowance, own: Workload, direction: str, far: Party, needs: list[Need]
    ) -> None:
        """The first of the needs is the call."""
        ends = [Block.of(far.address)] if far.address else with_example(needs[0].who.ends)
        call = Call(own, direction, ends, needs[0].port, far.domain)
        found = verdicts(self._present, call)
        denials = [each for each in found if not each.allowed and each.reason is Reason.RULE]
        is_denied = len(denials) == len(found)
        for ref, number in sorted({(each.policies[0], each.rule) for each in denials}):
            whom = "" if is_denied else " for some of the pods or addresses"
            made.remarks.append(
                f"{direction} rule {number} of {ref} denies the call{whom}, "
                "which an administrator must change."
            )
        # `outside` stands for what no administrator has closed.
        if is_denied or (denials and far != Party(OUTSIDE)):
            made.is_enough = False
        if is_denied:
            return
        drafts = list(self._policies(own, direction, far, needs))
        lines = [line for e in drafts for line in policy_text.document(e.result(with_titles=True))]
        if not self._present.isolating(own, direction):
            # The first policy of a pod would block all its other calls.
            text = self._why_no_policy(own, direction, found)
            made.is_enough &= all(each.allowed or each in denials for each in found)
            made.remarks.append(text)
            made.lines += map(policy_text.comment, (text, *lines))
            return
        others = self._known.selectors.others(own)
        if closed := words.few([e for e in others if not self._present.isolating(e, direction)]):
            raise Unusable(f"a policy for {own} would also close {closed}: give it its own label")
        if doubt := self._known.selectors.of(own).doubt:
            made.remarks.append(f"Will age: the selector of {own}. {doubt}")
        if far.domain and not any(each.raw["kind"] == CLUSTER for each in drafts):
            why = self._drafts.nameless.get(own, "no rule can have the name")
            made.remarks.append(
                f"Will age: {far.domain} gets its recorded addresses, because {why}."
            )
        made.lines += lines

    def _why_no_policy(self, own: Workload, direction: str, found: set[Judgement]) -> str:
        selecting = self._present.of_pods(self._known.present(own))
        if not (some := [e for e in selecting if e.kind == PLAIN and direction in e.directions]):
            return f"No NetworkPolicy restricts the {direction} of {own}, so it needs no rule yet."
        is_open = all(each.reason is not Reason.DEFAULT_DENY for each in found)
        advice = "It allows the call." if is_open else "Add this rule to that policy."
        return f"{words.few(some)} restricts the {direction} of only some pods of {own}. {advice}"

    def _policies(
        self, own: Workload, direction: str, far: Party, needs: list[Need]
    ) -> Iterator[Draft]:
        name = self._name(own, direction, far, needs[0].port)
        selector, isolating = self._known.selectors.of(own), self._present.isolating(own, direction)
        named = [each for each in needs if self._drafts.by_name(own, each)]
        if not named and not needs[0].who.ends:
            why = self._drafts.nameless.get(own, "no rule can have the name")
            raise Unusable(f"{far.domain}: {why}, and no address is recorded")
        # A second run prints the same, also after `kubectl apply`.
        rest = Policies(
            self._known, [each for each in isolating if each.name != CALL_PREFIX + name]
        )
        dns = [e for e in self._advisor.dns() if rest.hits(own, EGRESS, e.who.ends[0], e.port)]
        if plain := [each for each in needs if each not in named and each not in dns]:
            raw = empty_policy(own.namespace, CALL_PREFIX + name, selector)
            if isolating and all(each.annotations.get(STAGE) == "true" for each in isolating):
                raw["metadata"]["annotations"] = {STAGE: "true"}
            yield Draft(raw, added={direction: plain_rules(self._known, own.namespace, plain)})
        if named:
            name = f"{CALL_PREFIX}{own.namespace}.{name}"
            raw = empty_name_policy(own.namespace, name, selector, self._api_version)
            yield Draft(raw, added={EGRESS: name_rules(named)})

    def _name(self, own: Workload, direction: str, far: Party, port: Port) -> str:
        """`web-to-search-8080`. With the same name, one call would replace another."""
        word = "nodes" if far.kind == NODE else far.domain or far.address or far.kind
        if far.kind == POD:
            other = self._known.of(far)
            word = other.name + f".{other.namespace}" * (other.namespace != own.namespace)
        whole = f"{own.name}-{WAYS[direction]}-{word}-{words.port(*port).replace('/', '-')}".lower()
        ends = (own, *[self._known.of(far)] * (far.kind == POD))
        twins = [e.controller for e in ends if sum(e[:2] == each[:2] for each in self._known) > 1]
        if _NAME.fullmatch(whole) and len(whole) <= _LONGEST_NAME and not twins:
            return whole
        start = re.sub(r"[^a-z0-9]+", "-", whole)[:_LONGEST_NAME].strip("-")
        return f"{start}-{zlib.crc32(f'{whole}{twins}'.encode()):08x}"
