"""Writes the table `inet weave-npc` and reads it back."""

from __future__ import annotations

import errno
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from itertools import product

from weave_model.prefix import Family, Prefix
from weave_netlink import policy_table, wire
from weave_netlink.nftables import Code, Kind, Messages, big, notes
from weave_netlink.policy_table import TABLE
from weave_netlink.socket import NetlinkError
from weave_netlink.transactions import TransactionSocket
from weave_netlink.wire import Request
from weave_npc.core.enforcement.local_pods import FIXED_SETS, FROM, TO, Protected
from weave_npc.core.enforcement.rules import ACCEPT, Chain, Rule
from weave_npc.core.enforcement.sets import LookupSet
from weave_npc.core.enforcement.table import (
    Change,
    Holds,
    Reading,
    SetContent,
    SetKind,
    Table,
    diff,
)
from weave_npc.core.names.lookups import Allowed
from weave_npc.kernel import base, elements, fallback, features
from weave_npc.kernel.expressions import rule_expressions
from weave_npc.kernel.seal import Sealer

# Stands for a rule in the kernel that equals none of ours.
_FOREIGN = Rule((), ACCEPT, "not ours")
_UNREAD = SetContent(SetKind(Holds.ADDRESSES, Family.IPV4))
_FIXED_COUNTERS = base.COUNTERS


class PolicyTable:
    """The table in the network namespace where the object was created. Not safe
    for two threads at once."""

    def __init__(self, old_ranges: tuple[Prefix, ...] = ()) -> None:
        features.require_nftables()
        self._old_ranges = old_ranges
        self._socket = TransactionSocket()
        self._sealer = Sealer()
        self.port = self._socket.port
        self._messages = Messages(TABLE)

    def close(self) -> None:
        """Closes the socket; the table stays."""
        self._socket.close()
        self._sealer.close()

    def identity(self) -> int:
        """Tells this table from a copy. 0: none is in force."""
        return policy_table.identity(self._socket)

    def ensure(self) -> None:
        """Creates or corrects the fixed part of the table. No packet passes without its rules.

        Raises NetlinkError with the features that the kernel lacks.
        """
        self._create([*self._base(self._set_names())])

    def replace(self, desired: Table, protected: Protected) -> None:
        """Writes a new table in place of whatever has its name, in one transaction."""
        messages = self._messages
        empty = Table(sets={name: SetContent(kind) for name, kind in FIXED_SETS.items()})
        requests = [messages.table(), messages.delete_table(), *self._base(frozenset())]
        requests += self._requests(messages, diff(empty, desired), frozenset)
        for side, family in product((TO, FROM), Family):
            pods = (each for each in protected.get(side, ()) if each.family is family)
            requests += messages.add_elements(base.late_set(side, family), elements.encode(pods))
        self._create(requests)

    def fall_back(self, protected: Protected) -> None:
        """Closes these pods until the table is right again."""
        policy_table.fall_back(self._socket, fallback.requests(protected))

    def remove(self) -> None:
        """Removes the table. Then no policy is enforced. Idempotent."""
        try:
            self._socket.commit([self._messages.delete_table()])
        except NetlinkError as error:
            if error.errno != errno.ENOENT:
                raise

    def carry_out(self, change: Change) -> None:
        """Carries out one transaction. If it raises NetlinkError, nothing has changed."""
        self._socket.commit(list(self._requests(self._messages, change, self._set_names)))

    def commit(self, requests: list[Request]) -> None:
        """The same for sets whose elements do not come from policies."""
        self._socket.commit(requests)

    def seal(self) -> None:
        """Lets the table label its connections as npc's own, for a week."""
        self._sealer.seal(self._socket)

    def read(self, desired: Table) -> Table:
        """The kernel's part of all that policies need, comparable with `desired`."""
        names = self._set_names() - base.timed_names()
        sets = {
            # Chains and sets that are not desired are removed as a whole.
            name: self._content(name, desired.sets[name]) if name in desired.sets else _UNREAD
            for name in names
        }
        counters = self._names(Kind.GET_OBJECT, 2) - _FIXED_COUNTERS
        found = Table(counters, sets, self._chains(desired.chains))
        return self._with_reading(found, desired.reading) if desired.reading else found

    def would_take(self, trial: Table) -> bool:
        """Whether the kernel takes these objects in a table of their own. It leaves nothing."""
        messages = Messages(features.TABLE)
        requests = self._requests(messages, diff(Table(), trial), frozenset)
        try:
            self._socket.commit([messages.table(), *requests, messages.delete_table()])
        except OSError:
            return False
        return True

    def chain_names(self) -> frozenset[str]:
        """Those of all chains that the table has."""
        return self._names(Kind.GET_CHAIN, 3)

    def lookups(self) -> list[Allowed]:
        """The allowed lookups that the table has."""
        there = self._set_names()
        return [
            each
            for family in Family
            if (name := LookupSet(family).name) in there
            for each in self._content(name, SetContent(SetKind(Holds.LOOKUPS, family))).elements
            if isinstance(each, Allowed)
        ]

    def take_unread(self) -> list[bytes]:
        """How the questions begin whose answers have passed unread since the last call."""
        from weave_npc.kernel.answer_rules import UNREAD

        found = elements.keys(self._socket.dump(self._messages.dump_elements(UNREAD)))
        if found:
            self._socket.commit([self._messages.flush_set(UNREAD)])
        return found

    def base_is_right(self) -> bool:
        """Whether the fixed part of the table is as `ensure` creates it."""
        return self._has(base.chains(self._old_ranges))

    def counters(self) -> dict[str, int]:
        """Packets by counter."""
        found = {}
        for attributes in self._dump(Kind.GET_OBJECT):
            packets = wire.parse_attributes(attributes[4])[2]
            found[wire.read_text(attributes[2])] = int.from_bytes(packets, "big")
        return found

    def _base(self, sets: frozenset[str]) -> Iterator[Request]:
        messages = self._messages
        yield messages.table()
        yield from map(messages.counter, sorted(_FIXED_COUNTERS))
        for name, kind in FIXED_SETS.items():
            if name not in sets:
                yield elements.declare(messages, name, kind)
        if not base.timed_names() <= sets:
            yield from base.timed_sets(messages)
        yield from base.writing(messages, base.chains(self._old_ranges))

    def _create(self, requests: list[Request]) -> None:
        try:
            self._socket.commit(requests)
        except NetlinkError as error:
            if missing := features.lacking(self._socket):
                subject = f"network policies need a kernel with {', '.join(missing)}"
                raise NetlinkError(error.errno or 0, subject, "") from error
            raise
        self.seal()

    def _has(self, chains: Mapping[str, base.BaseChain]) -> bool:
        found = self._rules()
        # The hook, and the policy accept.
        hooks = {
            wire.read_text(each[3]): each.get(4, b"") + wire.attribute(5, each[5])
            for each in self._dump(Kind.GET_CHAIN)
            if 5 in each
        }
        return all(
            found.get(name, []) == [(rule, notes(comment)) for rule, comment in chain.commented()]
            and hooks.get(name)
            == (chain.hook and big(1, chain.hook[0]) + big(2, chain.hook[1]) + big(5, Code.ACCEPT))
            for name, chain in chains.items()
        )

    def _with_reading(self, found: Table, desired: Reading) -> Table:
        """The table with `desired` in place of the parts for DNS answers, if these are right."""
        from weave_npc.kernel import answer_rules

        return Table(
            found.counters - {answer_rules.COUNTER},
            {name: each for name, each in found.sets.items() if name not in answer_rules.SETS},
            {name: each for name, each in found.chains.items() if name not in answer_rules.CHAINS},
            desired if self._has(answer_rules.chains(desired)) else None,
        )

    def _reading_requests(self, reading: Reading | None, sets: frozenset[str]) -> Iterator[Request]:
        from weave_npc.kernel import answer_rules

        if reading is None:
            return answer_rules.removal(self._messages)
        return answer_rules.writing(self._messages, reading, sets)

    def _requests(
        self, messages: Messages, change: Change, sets: Callable[[], frozenset[str]]
    ) -> Iterator[Request]:
        yield from map(messages.counter, change.new_counters)
        for name, content in change.new_sets.items():
            yield elements.declare(messages, name, content.kind)
            yield from messages.add_elements(name, elements.encode_content(content))
        yield from map(messages.chain, change.new_chains)
        for name, chain in change.new_chains.items():
            yield from _rules_of(messages, name, chain)
        for name, chain in change.other_rules.items():
            yield messages.flush_chain(name)
            yield from _rules_of(messages, name, chain)
        if change.new_reading or change.ends_reading:
            yield from self._reading_requests(change.new_reading, sets())
        for name, content in change.other_blocks.items():
            yield messages.flush_set(name)
            yield from messages.add_elements(name, elements.encode_content(content))
        for name, old in change.old_elements.items():
            yield from messages.delete_elements(name, elements.encode_keys(old))
        for name, new in change.new_elements.items():
            yield from messages.add_elements(name, elements.encode(new))
        # A chain can go only after the rules that lead to it.
        yield from map(messages.flush_chain, change.old_chains)
        yield from map(messages.delete_chain, change.old_chains)
        yield from map(messages.delete_set, change.old_sets)
        yield from map(messages.delete_counter, change.old_counters)

    def _content(self, name: str, desired: SetContent) -> SetContent:
        messages = self._socket.dump(self._messages.dump_elements(name))
        found = SetContent(desired.kind, elements.decode(desired.kind, messages))
        # Two copies of all sets would need much memory.
        return desired if found == desired else found

    def _chains(self, desired: Mapping[str, Chain]) -> dict[str, Chain]:
        """The chains of policies. Rules that match the desired ones are returned as such."""
        rules = self._rules()
        found: dict[str, Chain] = {}
        for name in self.chain_names() - base.chains().keys():
            chain = desired.get(name, ())
            is_right = list(map(rule_expressions, chain)) == [r for r, _ in rules.get(name, ())]
            found[name] = chain if is_right else (_FOREIGN,)
        return found

    def _rules(self) -> dict[str, list[tuple[bytes, bytes]]]:
        """The expressions and the user data of all rules, by chain."""
        found: defaultdict[str, list[tuple[bytes, bytes]]] = defaultdict(list)
        for attributes in self._dump(Kind.GET_RULE):
            rule = attributes.get(4, b""), attributes.get(7, b"")
            found[wire.read_text(attributes[2])].append(rule)
        return found

    def _set_names(self) -> frozenset[str]:
        return self._names(Kind.GET_SET, 2)

    def _names(self, kind: Kind, attribute: int) -> frozenset[str]:
        return frozenset(wire.read_text(each[attribute]) for each in self._dump(kind))

    def _dump(self, kind: Kind) -> Iterator[dict[int, bytes]]:
        try:
            messages = self._socket.dump(self._messages.dump(kind))
        except NetlinkError as error:
            if error.errno != errno.ENOENT:
                raise
            return
        for message in messages:
            attributes = wire.parse_attributes(message.payload, 4)
            # Older kernels list the objects of all tables.
            if wire.read_text(attributes[1]) == TABLE:
                yield attributes


def _rules_of(messages: Messages, name: str, chain: Chain) -> Iterator[Request]:
    return (messages.rule(name, rule_expressions(rule)) for rule in chain)
