"""Judges a connection to a domain name, as if the source had just looked it up.

The verdict is for the addresses that this node knows for the name. If it knows none, it is for the
largest region of addresses outside the cluster. Notes name the addresses with the other verdict.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import NamedTuple

from weave_model.prefix import Family, Prefix, format_address
from weave_npc.core.cluster.world import World
from weave_npc.core.verdicts.explain import judgement_text
from weave_npc.core.verdicts.regions import blocks_text, free_address, regions
from weave_npc.core.verdicts.verdict import Flow, decide
from weave_policy.facts import Pod, Protocol
from weave_policy.policy import Names, Networks

_NAMED_ADDRESSES = 3


class Note(NamedTuple):
    """A sentence without its full stop. With `stops`, the source cannot use the name."""

    text: str
    advice: str = ""
    stops: bool = False


class Judged(NamedTuple):
    """The connection to show. Unless `is_known`, its destination is only an example."""

    flow: Flow
    is_known: bool
    notes: tuple[Note, ...]


def judge_name(
    world: World, sources: Mapping[Family, Prefix], name: str, protocol: Protocol | None, port: int
) -> Judged:
    """`sources` are the addresses of one end, and there is at least one."""
    source = sources[min(sources)]
    found = world.lookups.answers_of(source, name) or world.lookups.addresses_of(Names.of([name]))
    known = sorted((each for each in found if each.family in sources), key=_order)
    places = {each: [each] for each in known} or dict(_examples(world, sources))
    flows = [Flow(sources[to.family], to, protocol, port, names=(name,)) for to in places]
    decisions = {flow: decide(world, flow) for flow in flows}
    # A client may take any of its addresses.
    chosen = min(flows, key=lambda flow: decisions[flow].allowed) if known else flows[0]
    others: defaultdict[str, list[Prefix]] = defaultdict(list)
    for flow, decision in decisions.items():
        if decision.allowed is not decisions[chosen].allowed:
            deciding = next(j for j in decision.judgements if j.allowed is decision.allowed)
            others[judgement_text(deciding)] += places[flow.destination]
    notes = (
        Note(f"the verdict depends on the address. For {_text(blocks, known)}: {verdict}")
        for verdict, blocks in others.items()
    )
    return Judged(chosen, bool(known), tuple(notes))


def lookup_notes(world: World, pod: Pod, name: str, *, is_local: bool) -> Iterator[Note]:
    """Why this node has no answer that the pod got for the name."""
    if not is_local:
        node = f"node {pod.node}" if pod.node else "its node"
        yield Note(f"only {node} knows what {pod.key} has looked up", "Ask there")
    elif world.lookups.asker(pod.addresses[0]) is None:
        yield Note(f"no policy with domainNames selects {pod.key}, so its lookups are not read")
    elif not world.lookups.answers_of(pod.addresses[0], name):
        yield Note(f"{pod.key} has no current answer for {name} from a trusted resolver")


def _examples(
    world: World, sources: Mapping[Family, Prefix]
) -> Iterator[tuple[Prefix, list[Prefix]]]:
    """An address of each region outside the cluster, with the region. The largest comes first."""
    networks = {world.pod_space} | {
        peer
        for pod in world.pods_at(sources[min(sources)])
        for policy in world.selecting(pod.key)
        for rule in policy.egress or ()
        for peer in rule.peers or ()
        if isinstance(peer, Networks)
    }
    taken = {each for node in world.nodes.values() for each in (*node.addresses, *node.overlay)}
    taken.update(each for pod in world.pods.values() for each in pod.addresses)
    for family in sorted(sources):
        for blocks in sorted(regions(networks, family), key=lambda r: -sum(b.size for b in r)):
            address = free_address(blocks, taken)
            if address is not None and not world.pod_space.contains(address):
                yield address, blocks


def _text(blocks: Sequence[Prefix], known: Collection[Prefix]) -> str:
    if not known:
        return blocks_text(blocks)
    listed = ", ".join(format_address(*_order(each)) for each in blocks[:_NAMED_ADDRESSES])
    return f"{listed} and others" if len(blocks) > _NAMED_ADDRESSES else listed


def _order(address: Prefix) -> tuple[Family, int]:
    return address.family, address.address
