"""What a reader of suggested policies must know: what is unused, missing, wider, or will age."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence

from weave_cli.record import words
from weave_cli.record.facts import Facts, Port
from weave_cli.record.joining import Link
from weave_cli.suggest import policy_text
from weave_cli.suggest.drafts import allowing, is_single, stranger
from weave_cli.suggest.needs import ADDRESSES, ANY_POD, API, NODES, Advisor, Need
from weave_cli.suggest.policies import (
    ACCEPT,
    EGRESS,
    INGRESS,
    PLAIN,
    Block,
    End,
    Path,
    Policies,
    Policy,
    Ports,
    Rule,
    value_at,
)
from weave_cli.suggest.selectors import Index, Selector
from weave_cli.suggest.workloads import NAMESPACE_NAME, OF_NAMESPACE
from weave_model.workloads import Workload

_MOST_LINES = 20
_EVERYTHING = Block.of("0.0.0.0/0")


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
        return policy not in self._selecting

    def unused(self, policy: Policy) -> Iterator[tuple[Path, str]]:
        """Whole rules, or single peers and ports, each with a text."""
        for rule in (each for each in policy.rules if each.action == ACCEPT):
            start = "spec", rule.direction, rule.at
            parts = [*rule.peers, *rule.ports] if self._used[rule] else [()]
            for path in (each for each in parts if each not in self._used[rule]):
                shown = policy_text.inline(value_at(policy.raw, (*start, *path)))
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

    def wider(self, others: Policies, namespaces: Sequence[str]) -> Iterator[str]:
        """One example for each of these policies that allows more than the result."""
        peers = Index[Selector]()
        for rule in (each for policy in others.listed for each in policy.rules):
            for peer in rule.peers.values():
                if isinstance(peer, Selector):
                    peers.add(peer, peer)
        members: defaultdict[Selector, list[End]] = defaultdict(list)
        near = {each.namespace for each in self._known}
        for each in (*self._known, *map(stranger, sorted(near)), ANY_POD):
            for peer in peers.find(self._known.labels(each)):
                members[peer].append(each)
        told = set[Policy]()
        for own in (*self._workloads, *map(stranger, namespaces)):
            for policy in (each for each in others.selecting(own) if each not in told):
                examples = (self._beyond(own, rule, members) for rule in policy.rules)
                if (policy.kind == PLAIN or policy.is_admin) and (
                    e := next(filter(None, examples), "")
                ):
                    told.add(policy)
                    yield f"Allows more: the cluster's {policy}, such as {e}."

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
            if hits and not need.obstacle and all(map(is_single, hits)):
                cause, what = _age(need)
                self._ageing[cause][f"{own}{what}"] = None
            if hits:
                link = link if not need.obstacle else None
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
        named = self._known.named_ports(own)
        return {p: text for p, text in declared.items() if not any(e.has(p, named) for e in opened)}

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

    def _beyond(self, own: Workload, rule: Rule, members: Mapping[Selector, list[End]]) -> str:
        if rule.action != ACCEPT or not self._result.isolating(own, rule.direction):
            return ""
        for end in (end for peer in rule.peers.values() for end in _ends(peer, members)):
            server = own if rule.direction == INGRESS else end
            named = self._known.named_ports(server) if isinstance(server, Workload) else {}
            for port, text in _examples(rule.ports.values(), named):
                if not self._result.hits(own, rule.direction, end, port):
                    first, second = map(_text, (end, own) if server == own else (own, end))
                    return f"{text} from {first} to {second}"
        return ""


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


def _ends(peer: Selector | Block | str | None, members: Mapping[Selector, list[End]]) -> list[End]:
    if not isinstance(peer, Selector):
        return [_EVERYTHING if peer is None else peer]
    # Its pods are in a namespace that has not been read, or do not run.
    namespace = dict(peer.labels).get(OF_NAMESPACE + NAMESPACE_NAME, "")
    return members[peer] or [Workload(namespace, "", "selected")]


def _examples(entries: Iterable[Ports], named: Mapping[str, int]) -> Iterator[tuple[Port, str]]:
    for each in entries:
        protocol = each.protocol or "TCP"
        numbers = {named.get(each.name)} if each.name else {each.first, each.last}
        for number in sorted(number for number in numbers if number is not None):
            text = f"port {words.port(protocol, number)}" if number else "each port"
            yield (protocol, number), text


def _text(end: End) -> str:
    if isinstance(end, Block):
        return str(end.network) if end.network.prefixlen else "each address"
    if isinstance(end, str) or end.name:
        return str(end)
    return f"further pods{f' of {end.namespace}' * bool(end.namespace)}"
