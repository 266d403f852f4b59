"""Computes what policies from a file would change, for pairs of pods and
for running connections."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import NamedTuple

from weave_model.errors import Absent
from weave_model.prefix import Family, Prefix, format_address
from weave_npc.core.changes.change import Outcome, compare
from weave_npc.core.changes.ends import End, ends_text
from weave_npc.core.changes.sides import VerdictChange, Worlds
from weave_npc.core.cluster.world import World
from weave_npc.core.verdicts.explain import flow_text, judgement_text
from weave_npc.core.verdicts.futility import ONLY_HOST_PODS, Futility
from weave_npc.core.verdicts.regions import spare_addresses
from weave_npc.core.verdicts.resolvers import DNS_PORT
from weave_npc.core.verdicts.verdict import Flow, Judgement, Reason, decide, domains_of
from weave_npc.kernel.connections import Alike
from weave_policy.facts import Node, Pod, Protocol
from weave_policy.files.manifests import Manifests
from weave_policy.policy import Parsed, Policy, PolicyRef
from weave_runtime.tasks.cancelling import in_thread_until_cancelled

# About 10 s on one CPU. A change for 5,000 pods and 1,000 policies takes a tenth.
_STEPS = 500_000
_NAMED_KINDS = 5
_OWN_NAME = "kubernetes.io/metadata.name"
_UNREAD = (
    "a name keeps a running connection only if npc has seen its lookup, and it reads none of some "
    "of these pods yet: stage the policy first"
)


@dataclass(frozen=True, slots=True)
class Running:
    """Connections between two ends to one port. All of them would get this verdict."""

    allowed: bool
    count: int
    text: str
    after: tuple[str, ...]


class Change(NamedTuple):
    """What would happen to one policy: "new", "changed", "unchanged" or "deleted"."""

    policy: PolicyRef
    kind: str
    # That of the pods which it selects, before and after. Empty: they may be in any.
    namespace: str

    def __str__(self) -> str:
        return f"{self.policy}: {self.kind}"


@dataclass(frozen=True, slots=True)
class Preview:
    """The answer. `policies` says what would happen to each of them."""

    policies: list[Change]
    notes: list[str]
    outcome: Outcome
    connections: list[Running]
    # All policies after the change, and the namespaces that it concerns. Empty: any.
    after: list[Policy]
    namespaces: set[str]


class OnHost(NamedTuple):
    """What runs in the network of nodes: pods, and the addresses of this node's DNS caches."""

    pods: Sequence[Pod] = ()
    caches: Sequence[Prefix] = ()


_NOTHING = OnHost()


async def preview(
    world: World,
    manifests: Manifests,
    running: Iterable[Alike],
    on_host: OnHost = _NOTHING,
    *,
    delete: bool,
) -> Preview:
    """Compares the world with one in which the policies are applied, or deleted.

    Raises Absent for a policy to delete that is not there, and for a namespace that is not there.
    """
    known = {"", *world.namespaces, *manifests.namespaces}
    for ref in (parsed.policy.ref for parsed in manifests.policies):
        if ref.namespace not in known:
            raise Absent(f"{ref}: there is no namespace {ref.namespace!r}")
    policies = dict(world.policies)
    said = [_change(policies, parsed, delete=delete) for parsed in manifests.policies]
    notes = [_others_text(manifests.others)] if manifests.others else []
    notes += [f"{p.policy.ref}: {each}" for p in manifests.policies for each in p.problems]
    namespaces, nodes = {**manifests.namespaces, **world.namespaces}, dict(world.nodes)
    pods = list(world.pods.values())
    before, pod_space = list(world.policies.values()), world.pod_space
    live: Counter[Flow] = Counter()
    for each in running:
        if each.group.is_open:
            # The copies of the world have no lookups.
            live[replace(each.flow, names=tuple(domains_of(world, each.flow)))] += each.count
    unread = {flow.source for flow in live if world.lookups.asker(flow.source) is None}

    def work(is_cancelled: Callable[[], bool]) -> tuple[Outcome, list[Running]]:
        wanted = [pod for pod in manifests.pods if pod.key.namespace in known and not delete]
        facts = namespaces, nodes, [*pods, *_planned(wanted, pods, nodes, pod_space.blocks)]
        made = partial(World.of, *facts, strict_node_egress=world.strict_node_egress)
        worlds = made(before), made(policies.values())
        futility = Futility(facts[2], on_host.pods, namespaces, (p for p, _ in manifests.policies))
        for policy, _ in () if delete else manifests.policies:
            texts = futility.texts(policy)
            notes.extend(f"{policy.ref}: {each}" for each in texts)
            if ONLY_HOST_PODS not in texts and not any(worlds[1].members(policy.subject)):
                notes.append(f"{policy.ref} selects no running pod")
        # Otherwise only a ClusterNetworkPolicy decides, and the other nodes' caches are unknown.
        for cache in on_host.caches if world.strict_node_egress else ():
            notes.extend(_losing(worlds, cache))
        outcome = compare(worlds, _STEPS, is_cancelled)
        # Only running connections have ends whose pods are unknown.
        for each in worlds:
            each.pod_space = pod_space
        if any(_lacks_lookup(worlds, flow) for flow in live if flow.source in unread):
            notes.append(_UNREAD)
        return outcome, _running(worlds, live)

    # New pods must not wait for it.
    outcome, connections = await in_thread_until_cancelled(work)
    concerned = {parsed.policy.ref.namespace for parsed in manifests.policies}
    after = list(policies.values())
    return Preview(
        said, notes, outcome, connections, after, set() if "" in concerned else concerned
    )


def turn_texts(turn: VerdictChange) -> tuple[str, str]:
    """The answers of one end before and after, as text."""
    direction = next(judged.direction for judged in turn if judged is not None)
    silent = Judgement(direction, allowed=True, reason=Reason.NOT_SELECTED)
    before, after = (judgement_text(judged or silent) for judged in turn)
    return before, after


def _others_text(others: Sequence[str]) -> str:
    kinds = Counter(each.rpartition(": ")[2] for each in others)
    listed = ", ".join(f"{count} {kind}" for kind, count in kinds.most_common(_NAMED_KINDS))
    more = ", ..." if len(kinds) > _NAMED_KINDS else ""
    return f"objects that are not policies of weave-net: {len(others)} ({listed}{more})"


def _planned(
    wanted: Sequence[Pod], pods: Sequence[Pod], nodes: Mapping[str, Node], blocks: Sequence[Prefix]
) -> Iterator[Pod]:
    """Those that do not run yet with the same labels, with addresses."""
    if not wanted:
        return
    taken = {address for pod in pods for address in pod.addresses}
    families = {each.family for each in (*taken, *blocks)} or {Family.IPV4}
    taken.update(each for node in nodes.values() for each in (*node.addresses, *node.overlay))
    spare = (spare_addresses(blocks, family, taken, len(wanted)) for family in sorted(families))
    for pod, *addresses in zip(wanted, *spare, strict=True):
        near = (each for each in pods if each.key.namespace == pod.key.namespace and each.addresses)
        if not (pod.labels and any(pod.labels.items() <= each.labels.items() for each in near)):
            yield replace(pod, addresses=tuple(addresses))


def _change(policies: dict[PolicyRef, Policy], parsed: Parsed, *, delete: bool) -> Change:
    """Applies or deletes one policy, and says what that is."""
    policy = parsed.policy
    present = policies.pop(policy.ref, None)
    if delete:
        if present is None:
            raise Absent(f"there is no {policy.ref} to delete")
        return Change(policy.ref, "deleted", _namespace_of(present))
    policies[policy.ref] = policy
    if present is None:
        return Change(policy.ref, "new", _namespace_of(policy))
    before, after = _namespace_of(present), _namespace_of(policy)
    kind = "unchanged" if present == policy else "changed"
    return Change(policy.ref, kind, after if after == before else "")


def _namespace_of(policy: Policy) -> str:
    """The only namespace in which it can select pods. Empty: there may be several."""
    namespaces = policy.subject.namespaces
    if isinstance(namespaces, str):
        return namespaces
    for each in namespaces.requirements:
        if (
            each.key == _OWN_NAME
            and len(each.values) == 1
            and each.matches({each.key: min(each.values)})
        ):
            return min(each.values)
    return ""


def _losing(worlds: Worlds, cache: Prefix) -> Iterator[str]:
    """Names the pods that would lose a DNS cache. Conntrack has none of their queries."""

    def loses(source: Prefix) -> bool:
        flow = Flow(source, cache, Protocol.UDP, DNS_PORT)
        return not decide(worlds[1], flow).allowed and decide(worlds[0], flow).allowed

    ends = [
        End(str(pod.key), {}, pod)
        for pod in worlds[0].pods.values()
        if any(loses(each) for each in pod.addresses if each.family is cache.family)
    ]
    if ends:
        address = format_address(cache.family, cache.address)
        yield (
            f"{ends_text(ends)} would lose the DNS cache of their node at {address}: "
            "allow UDP and TCP 53 to its addresses"
        )


def _lacks_lookup(worlds: Worlds, flow: Flow) -> bool:
    """Whether a connection would end that a domain name of the new policies might allow."""
    after = worlds[1]
    policies = (each for pod in after.pods_at(flow.source) for each in after.selecting(pod.key))
    return (
        any(policy.names for policy in policies)
        and not after.pods_at(flow.destination)
        and decide(worlds[0], flow).allowed
        and not decide(after, flow).allowed
    )


def _running(worlds: Worlds, flows: Mapping[Flow, int]) -> list[Running]:
    """The running connections that would change their verdict, most first."""
    found = []
    for flow, count in flows.items():
        before, after = (decide(world, flow) for world in worlds)
        if before.allowed is not after.allowed:
            texts = tuple(
                judgement_text(each)
                for each in after.judgements
                if each.allowed is after.allowed and each not in before.judgements
            )
            found.append(Running(after.allowed, count, flow_text(worlds[0], flow), texts))
    return sorted(found, key=lambda each: (each.allowed, -each.count, each.text))
