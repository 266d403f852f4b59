"""Plays the kernel: carries changes out on a table and lets connections through it."""

from __future__ import annotations

from dataclasses import replace

from weave_model.prefix import Prefix
from weave_npc.core.enforcement import rules
from weave_npc.core.enforcement.compiler import DROPPED, JUDGED, LOST, STAGED
from weave_npc.core.enforcement.local_pods import FIXED_SETS, FROM, TO, TO_NODE
from weave_npc.core.enforcement.rules import End, Kind
from weave_npc.core.enforcement.sets import PortElement, Service, Span
from weave_npc.core.enforcement.table import Change, Led, Pair, SetContent, Table, Tagged
from weave_npc.core.verdicts.verdict import Flow


def empty() -> Table:
    """The table as it is made, without anything that depends on policies."""
    return Table(sets={name: SetContent(kind) for name, kind in FIXED_SETS.items()})


def carry_out(table: Table, change: Change) -> Table:
    """The table after a transaction. Fails where the kernel would refuse it."""
    assert not change.new_counters & table.counters
    assert not change.new_sets.keys() & table.sets.keys()
    assert not change.new_chains.keys() & table.chains.keys()
    sets = dict(table.sets) | dict(change.new_sets)
    for name, elements in change.new_elements.items():
        assert not elements & sets[name].elements
        sets[name] = sets[name]._replace(elements=sets[name].elements | elements)
    for name, elements in change.old_elements.items():
        assert elements <= sets[name].elements
        sets[name] = sets[name]._replace(elements=sets[name].elements - elements)
    assert change.other_rules.keys() <= table.chains.keys()
    chains = {**table.chains, **change.new_chains, **change.other_rules}
    for name in change.old_chains:
        del chains[name]
    for name in change.old_sets:
        del sets[name]
    counters = (table.counters | change.new_counters) - change.old_counters
    after = replace(table, counters=frozenset(counters), sets=sets, chains=chains)
    _check_references(after)
    return after


def passes(table: Table, flow: Flow, *, from_node: bool = False, to_node: bool = False) -> bool:
    """Whether the first packet of a connection passes the hooks of this node."""
    if from_node:
        return True
    firsts = (
        _led(table, TO_NODE if to_node else FROM, flow.source),
        _led(table, TO, flow.member or flow.destination),
    )
    return all(_run(table, first, flow, to_node=to_node) for first in firsts if first)


def _led(table: Table, name: str, address: Prefix) -> str:
    elements = table.sets[f"{name}{address.family}"].elements
    return next((e.chain for e in elements if isinstance(e, Led) and e.address == address), "")


def _run(table: Table, chain: str, flow: Flow, *, to_node: bool) -> bool:
    answer = _ask(table, chain, flow, to_node=to_node)
    assert answer is not None, f"{chain} decides nothing"
    return answer


def _ask(table: Table, chain: str, flow: Flow, *, to_node: bool) -> bool | None:
    """The answer of a chain; None: it has none."""
    if chain in DROPPED.values():
        return False
    if chain in (STAGED, *JUDGED.values()):
        return None
    for rule in table.chains[chain]:
        if not all(_holds(table, each, flow, to_node=to_node) for each in rule.conditions):
            continue
        match rule.verdict.kind:
            case Kind.ACCEPT:
                return True
            case Kind.RETURN:
                return None
            case Kind.GOTO:
                return _ask(table, rule.verdict.chain, flow, to_node=to_node)
            case Kind.JUMP:
                answer = _ask(table, rule.verdict.chain, flow, to_node=to_node)
                if answer is not None:
                    return answer
    return None


def _holds(table: Table, condition: rules.Condition, flow: Flow, *, to_node: bool) -> bool:
    match condition:
        case rules.AddressIn(end, members, is_negated=True):
            return not _holds(table, rules.AddressIn(end, members), flow, to_node=to_node)
        case rules.AddressIn(end, members):
            address = flow.source if end is End.SOURCE else flow.destination
            return address.family is members.family and _has(
                table, members, address, address.address
            )
        case rules.AddressBetween(end, family, first, last):
            address = flow.source if end is End.SOURCE else flow.destination
            return address.family is family and first <= address.address <= last
        case rules.PortIn(members, is_copy):
            pod = flow.member if is_copy else flow.destination
            if flow.protocol is None or pod is None:
                return False
            return _has(table, members, PortElement(pod, flow.protocol, flow.port))
        case rules.ServiceIn(members):
            return _has(table, members, Service(flow.protocol, flow.port))
        case rules.PortAmong(protocol, members):
            return flow.protocol is protocol and _has(table, members, None, flow.port)
        case rules.PortIs(protocol, first, last):
            return flow.protocol is protocol and first <= flow.port <= last
        case rules.SamePod(family):
            pair = Pair(flow.source, flow.destination)
            return pair in table.sets[f"self{family}"].elements
        case rules.ToThisNode():
            return to_node
        case rules.MidStream():
            # A flow is the first packet of its connection.
            return False


def _has(table, named, element, number=-1):
    elements = table.sets[named.home].elements
    if named.is_tagged:
        return Tagged(element, named.tag) in elements
    spans = (each for each in elements if isinstance(each, Span))
    return element in elements or any(start <= number < end for start, end in spans)


def _check_references(table: Table) -> None:
    """Every name that a rule or an element uses is there."""
    fixed = {LOST, STAGED, *JUDGED.values(), *DROPPED.values()}
    for chain in table.chains.values():
        for rule in chain:
            assert not rule.counter or rule.counter in table.counters
            assert not rule.verdict.chain or rule.verdict.chain in table.chains.keys() | fixed
            for named in rules.sets_of([rule]):
                assert named.home in table.sets
    for content in table.sets.values():
        for element in content.elements:
            assert not isinstance(element, Led) or element.chain in table.chains
