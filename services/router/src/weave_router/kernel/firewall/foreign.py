"""Foreign forward chains that drop unknown packets (Docker's, ufw's), and our rules in them.

An accept in our own table is not final, because the packet passes all chains of the hook. So if a
foreign chain refuses our packets, we mark what we forward. A rule for the mark stands directly
before the chain's catch-all refusal (`core.rules.catch_all`).
"""

from __future__ import annotations

import struct
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from weave_netlink import wire
from weave_netlink.nftables import Code, Kind, big, decide, expression, nest, notes
from weave_netlink.transactions import TransactionSocket
from weave_netlink.wire import Request
from weave_router.core.rules import catch_all, ruleset
from weave_router.core.rules.catch_all import Action, ForeignRule, Spot
from weave_router.core.state import LEGACY_CHAIN, Accept, Blocker
from weave_router.kernel.firewall import effects, legacy_tables, objects
from weave_router.kernel.firewall.objects import Chain, Rule

# Families whose forward chains get routed packets.
_FAMILIES = {"ip", "ip6", "inet"}
_FORWARD_HOOK = 2
_META_MARK = 3
_VERDICTS = {Action.ACCEPT: Code.ACCEPT, Action.RETURN: Code.RETURN}
_COMMENT = ruleset.FOREIGN_COMMENT.encode() + b"\0"


@dataclass(frozen=True, slots=True)
class Found:
    """The fields of `KernelState` about foreign forward chains."""

    chains: frozenset[Blocker]
    blockers: frozenset[Blocker]
    accepts: frozenset[Accept]
    misplaced: frozenset[Accept]
    is_marking: bool


class ForeignChains:
    """Reads and changes them. All calls raise OSError. Not safe for two threads at once."""

    def __init__(self, kernel: TransactionSocket) -> None:
        self._kernel = kernel
        # Table and name of the chains whose rules decide the places of ours, as last read.
        self.watched: frozenset[tuple[str, str]] = frozenset()

    def found(self) -> Found:
        """The current chains."""
        listed, owned = objects.chains(self._kernel), objects.owned_tables(self._kernel)
        chains: dict[Chain, Blocker] = {}
        accepts: set[Accept] = set()
        misplaced: set[Accept] = set()
        watched: set[tuple[str, str]] = set()
        for key, table in self._tables(listed).items():
            for chain in table.hooked:
                takes_rule = key not in owned and bool(table.spots([chain]))
                chains[chain] = Blocker(_place(chain), chain.priority, takes_rule)
                if takes_rule:
                    watched |= {(chain.table, name) for name in table.read}
            opened = table.opened() if key not in owned else []
            accepts.update(map(_place, opened))
            wanted = ((s.chain, s.before, _VERDICTS.get(s.action)) for s in table.spots(opened))
            if opened and Counter(table.ours().values()) != Counter(wanted):
                misplaced.update(map(_place, opened))
        self.watched = frozenset(watched)
        blockers = frozenset(blocker for chain, blocker in chains.items() if chain.drops)
        if legacy_tables.drop_forwarded():
            blockers |= {Blocker(LEGACY_CHAIN, 0)}
        is_marking = f"{ruleset.TABLE} marks" in map(str, listed)
        return Found(
            frozenset(chains.values()),
            blockers,
            frozenset(accepts),
            frozenset(misplaced),
            is_marking,
        )

    def arrange(self, where: Accept, *, is_wanted: bool) -> None:
        """Adds, moves or removes our rules for a chain. It is one transaction, so no packet is
        lost during a move."""
        table = self._tables(objects.chains(self._kernel)).get((where.family, where.table))
        if table is None:
            return
        opened = [chain for chain in table.opened() if chain.name != where.chain]
        opened += [chain for chain in table.hooked if chain.name == where.chain and is_wanted]
        removals = [objects.rule_removal(where.family, where.table, r) for r in table.ours()]
        self._kernel.commit([*removals, *(_rule(where, spot) for spot in table.spots(opened))])

    def _tables(self, chains: Sequence[Chain]) -> dict[tuple[str, str], _Table]:
        tables: dict[tuple[str, str], _Table] = {}
        for chain in chains:
            key = chain.family, chain.table
            is_ours = " ".join(key) == ruleset.TABLE
            if chain.hook == _FORWARD_HOOK and chain.family in _FAMILIES and not is_ours:
                tables.setdefault(key, _Table(self._kernel, key, chains)).hooked.append(chain)
        return tables


class _Table:
    """A table with forward chains. It may be large, so chains are read when they are needed."""

    def __init__(
        self, kernel: TransactionSocket, key: tuple[str, str], chains: Iterable[Chain]
    ) -> None:
        self._kernel = kernel
        self._key = key
        self._uses = {c.name: c.uses for c in chains if (c.family, c.table) == key}
        self.hooked: list[Chain] = []
        self.read: dict[str, list[Rule]] = {}
        self._described: dict[str, list[ForeignRule]] = {}

    def opened(self) -> list[Chain]:
        """The forward chains that have a rule of ours."""
        return [chain for chain in self.hooked if any(map(_is_ours, self._rules(chain.name)))]

    def spots(self, chains: Iterable[Chain]) -> list[Spot]:
        """Where our rules for these chains belong."""
        found: set[Spot] = set()
        for chain in chains:
            found |= catch_all.spots(chain.name, self._foreign, self._references, drops=chain.drops)
        return sorted(found)

    def ours(self) -> dict[Rule, tuple[str, int, int | None]]:
        """Our rules in all chains, each with its chain, the next foreign rule and its verdict."""
        found = {}
        following: dict[str, int] = {}
        for rule in reversed(objects.rules(self._kernel, *self._key)):
            if _is_ours(rule):
                found[rule] = rule.chain, following.get(rule.chain, 0), rule.verdict[0]
            else:
                following[rule.chain] = rule.handle
        return found

    def _references(self, chain: str) -> int:
        return self._uses.get(chain, 0) - len(self._rules(chain))

    def _rules(self, chain: str) -> list[Rule]:
        if chain not in self.read:
            self.read[chain] = objects.rules(self._kernel, *self._key, chain)
        return self.read[chain]

    def _foreign(self, chain: str) -> list[ForeignRule]:
        if chain not in self._described:
            others = (rule for rule in self._rules(chain) if not _is_ours(rule))
            self._described[chain] = list(map(effects.describe, others))
        return self._described[chain]


def _is_ours(rule: Rule) -> bool:
    # iptables-restore turns the comment into an expression.
    return _COMMENT in rule.notes or _COMMENT in rule.body


def _place(chain: Chain) -> Accept:
    return Accept(chain.family, chain.table, chain.name)


def _value(bits: int) -> bytes:
    return wire.attribute(1, struct.pack("=I", bits))


def _load_mark(mask: int, xor: int) -> bytes:
    operands = nest(4, _value(mask)), nest(5, _value(xor))
    load = expression("meta", big(2, _META_MARK), big(1, 1))
    return load + expression("bitwise", big(1, 1), big(2, 1), big(3, 4), *operands)


def _action(where: Accept, spot: Spot) -> bytes:
    if spot.action in _VERDICTS:
        return decide(_VERDICTS[spot.action])
    higher = ruleset.LEVEL_MARKS[spot.level + 1 :]
    bit, mask = higher[0] if spot.action is Action.ENTER else 0, sum(higher)
    if where.family != "inet" and where.chain == "FORWARD":
        # iptables cannot list a table with nft's form. This is struct xt_mark_tginfo2.
        info = wire.attribute(3, struct.pack("=II", bit, mask))
        return expression("target", wire.text(1, "MARK"), big(2, 2), info)
    return _load_mark(0xFFFFFFFF ^ mask, bit) + expression("meta", big(2, _META_MARK), big(3, 1))


def _rule(where: Accept, spot: Spot) -> Request:
    """Such as `meta mark & MARK == MARK accept`, in a form that iptables can list, too."""
    bits = ruleset.MARK | ruleset.LEVEL_MARKS[spot.level]
    test = expression("cmp", big(1, 1), big(2, 0), nest(3, _value(bits)))
    body = nest(4, _load_mark(bits, 0), test, _action(where, spot))
    comment = wire.attribute(7, notes(ruleset.FOREIGN_COMMENT))
    position = wire.attribute(6, spot.before.to_bytes(8, "big")) if spot.before else b""
    parts = wire.text(2, spot.chain), body, comment, position
    flags = wire.NLM_F_CREATE | (0 if spot.before else wire.NLM_F_APPEND)
    return objects.request(Kind.NEW_RULE, where.family, where.table, *parts, flags=flags)
