"""The simulated nftables: the router's table with its sets, and forward chains of others."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from weave_model.prefix import Prefix
from weave_router.core.state import Accept, Blocker, Element
from weave_router.kernel.firewall.elements import Refused


@dataclass
class FakeFirewall:
    """The rules are only text here: no packet passes them."""

    ruleset: str = ""
    sets: dict[str, frozenset[Element]] = field(default_factory=dict)
    # Dropped packets by reason.
    drops: dict[str, int] = field(default_factory=dict)
    # The sets that packets fill.
    noted: dict[str, dict[bytes, tuple[int, int]]] = field(default_factory=dict)
    # Chains of other programs. The blockers drop packets of pods.
    forward_chains: frozenset[Blocker] = frozenset()
    blockers: frozenset[Blocker] = frozenset()

    def load(self, body: str) -> None:
        """Replaces the rules. Sets that are still declared keep their elements."""
        self.ruleset = body
        self.sets = {name: self.sets.get(name, frozenset()) for name in _set_names(body)}

    def update(
        self,
        removed: Mapping[str, frozenset[Element]],
        added: Mapping[str, frozenset[Element]],
    ) -> None:
        """Changes the elements of sets. Raises Refused like the kernel."""
        if not {*removed, *added} <= set(self.sets):
            raise Refused("No such file or directory")
        if any(
            e.family != int(n[-1]) for n, o in added.items() for e in o if isinstance(e, Prefix)
        ):
            raise Refused("Address family not supported")
        for name, elements in removed.items():
            self.sets[name] -= elements
        for name, elements in added.items():
            self.sets[name] |= elements

    def has_chain(self, wanted: Accept) -> bool:
        """Whether the forward chain for this rule exists."""
        return any(chain.where == wanted for chain in self.forward_chains | self.blockers)


def _set_names(body: str) -> list[str]:
    """The sets of a table, without those that packets fill."""
    declared = [line for line in body.splitlines() if line.startswith("set ")]
    return [line.split()[1] for line in declared if "timeout" not in line]
