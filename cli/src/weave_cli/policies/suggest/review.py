"""Finds the rules that are unused, are missing, or may not fit the next pod."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence

from weave_cli.policies.record import words
from weave_cli.policies.record.facts import Facts, Port
from weave_cli.policies.record.joining import Link
from weave_cli.policies.suggest import policy_text
from weave_cli.policies.suggest.drafts import allowing, is_single
from weave_cli.policies.suggest.needs import ADDRESSES, API, DNS, NODES, Advisor, Need
from weave_cli.policies.suggest.policies import (
    ACCEPT,
    EGRESS,
    INGRESS,
    Block,
    Path,
    Policies,
    Policy,
    Rule,
    has_port,
    is_per_pod,
    value_at,
)
from weave_model.workloads import Workload

_MOST_LINES = 20


class Review:
    """`result` are the policies with their new rules, and `needs` those of their workloads."""

    def __init__(self, result: Policies, needs: Mapping[Workload, Sequence[Need]]) -> None:
        self._result, self._known = result, result.known
        self._workloads = [each for each in needs if each.name]
        self._used: defaultdict[Rule, set[Path]] = defaultdict(set)
        self._links: defaultdict[Rule, dict[Link, None]] = defaultdict(dict)
        self._ageing: defaultdict[str, dict[str, None]] = defaultdict(dict)
        self._left_out: defaultdict[Workload, list[Need]] = defaultdict(list)
        self._selecting = {policy for own in needs for policy in result.selecting(own)}
        for own, listed in needs.items():
            for need in listed:
                self._take(own, need)

    def counts(self, policy: Policy) -> dict[tuple[str, int], str]:
        """A sentence for each rule that the record has used."""
        return {
            (rule.direction, rule.at): (
                f"{words.counted(sum(link.connections for link in links), 'connection')}, "
                f"last at {words.moment(max(link.last for link in links))}"
            )
            for rule in policy.rules
            if (links := self._links[rule])
        }

    def is_idle(self, policy: Policy) -> bool:
        """Whether it selects no known workload. Nothing then tells which rules it needs."""
        return policy not in self._selecting and not is_per_pod(policy.subject)

    def unused(self, policy: Policy) -> Iterator[tuple[Path, str]]:
        """Whole rules, or single peers and ports, each with a text."""
        for rule in (each for each in policy.rules if each.action == ACCEPT and not each.is_opaque):
            start = "spec", rule.direction, rule.at
            parts = [*rule.peers, *rule.ports] if self._used[rule] else [()]
            # A peer without any of its names or networks would not be valid.
            near = {each[:2] for each in self._used[rule]}
            unused = (e if e[:2] in near else e[:2] for e in parts if e not in self._used[rule])
            for path in dict.fromkeys(unused):
                shown = policy_text.inline(value_at(policy.plain, (*start, *path)))
                yield (*start, *path), f"{'a part of ' * bool(path)}{rule}: {shown}"

    def ageing(self) -> Iterator[str]:
        """The rules and selectors that the next pod, node or visitor may not fit."""
        for cause, listed in self._ageing.items():
            yield f"Will age: {cause}: {', '.join(listed)}"
        for own in self._workloads:
            if doubt := self._known.selectors.of(own).doubt:
                yield f"Will age: the selector of {own}. {doubt}"
            if others := self._known.selectors.others(own):
                also = words.few(others, lambda each: f"{each.controller} {each}")
                yield f"The selector of {own} also matches {also}."

    def missing(self, facts: Facts, advisor: Advisor, namespaces: Sequence[str]) -> Iterator[str]:
        """What is declared or was tried, and has no rule."""
        for own in (each for each in self._workloads if self._result.isolating(each, INGRESS)):
            probed = {e.port for e in advisor.links(own, INGRESS) if advisor.is_probe(own, e)}
            for port, cause in self._closed_ports(own).items():
                why = "only calls like probes were" if port[1] in probed else "no call was"
                yield f"No rule: {own}:{words.port(*port)} of {cause}, because {why} recorded."
        names = {each[:2] for each in (*facts.running, *self._workloads)}
        for own in sorted(each for each in facts.declared if each.namespace in namespaces):
            if own[:2] not in names and own.controller == "CronJob":
                yield f"No rule: CronJob {own}, because no run was recorded."
            elif own[:2] not in names and not self._known.is_part(own):
                yield f"No rule: {own.controller} {own}, because it has no pod."
        yield from self._attempts()

    def _take(self, own: Workload, need: Need) -> None:
        link, ends = need.link, need.who.ends
        far = link and (link.source if need.direction == INGRESS else link.destination)
        if need.obstacle and far and far.address:
            ends = (Block.of(far.address),)
        for end in ends:
            hits = allowing(self._result, own, need, end)
            for hit in hits:
                self._used[hit.rule] |= {hit.peer, hit.port, ()}
                if link:
                    self._links[hit.rule][link] = None
            if hits and not need.obstacle and need.who.rank != DNS and all(map(is_single, hits)):
                cause, what = _age(need)
                self._ageing[cause][f"{own}{what}"] = None
            if hits:
                link = link if not need.obstacle else None
            elif isinstance(end, str):
                need = need._replace(obstacle=need.obstacle or "too many addresses; use --names")
        is_closed = self._result.isolating(own, need.direction)
        if need.obstacle and link and is_closed and (link.connections or not link.excuse):
            self._left_out[own].append(need)

    def _closed_ports(self, own: Workload) -> dict[Port, str]:
        running = self._known.running.get(own)
        declared = dict.fromkeys(sorted(running.host_ports) if running else (), "a hostPort")
        for service, ports in self._known.services(own):
            declared |= dict.fromkeys(ports, f"the Service {service.name}")
        rules = (rule for policy in self._result.selecting(own) for rule in policy.rules)
        opened = {e for rule in rules if rule.direction == INGRESS for e in rule.ports.values()}
        pod = self._known.pods(own)[0]
        return {p: t for p, t in declared.items() if not any(has_port(e, p, pod) for e in opened)}

    def _attempts(self) -> Iterator[str]:
        """A blocked client is a matter of the client's policy, so a port scan fills no other."""
        commands: dict[str, None] = {}
        for own, needs in self._left_out.items():
            listed: defaultdict[str, dict[str, None]] = defaultdict(dict)
            for need, link in ((each, each.link) for each in needs if each.link):
                call = link.destination, link.protocol, link.port
                if need.direction == EGRESS:
                    listed[need.obstacle][f"to {words.place(*call)}"] = None
                elif link.connections or link.protocol == "UDP":
                    text = f"from {words.party(link.source)} to {words.port(*call[1:])}"
                    listed[need.obstacle][text] = None
                if link.blocked and not link.excuse:
                    commands[words.allow_command(link.source, *call)] = None
            for reason, texts in sorted(listed.items()):
                yield f"Not allowed for {own} ({reason}): {words.few(list(texts))}"
        if lines := list(filter(None, commands)):
            yield "If a blocked call is wanted, its line prints the rules:"
            yield from policy_text.indented(lines[:_MOST_LINES])
            if len(lines) > _MOST_LINES:
                yield f"  and {len(lines) - _MOST_LINES} more; `flows --dropped` lists them"


def _age(need: Need) -> tuple[str, str]:
    if need.who.rank == NODES:
        return "a new node is not in the rules for nodes; give its subnet with --nodes", ""
    if need.who.rank == API:
        return "the API server may get new addresses; give its subnet with --control-plane", ""
    port = words.port(*need.port)
    if need.direction == INGRESS:
        remedy = "`policy allow outside TO PORT` admits all"
        return f"only the recorded clients are allowed, and {remedy}", f":{port}"
    if need.who.rank == ADDRESSES and need.who.title:
        remedy = "use --names, or `policy allow FROM outside PORT` for all public addresses"
        return f"a name may get new addresses; {remedy}", f" to {need.who.title}:{port}"
    return "no name is known for an outside address; restart the pods, and record again", ""
