"""Lets the nodes of a cluster without a pod CIDR say which default ranges do not fit their hosts.

They share one key of Coordination, and the first ranges are chosen from it.
"""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass

from weave_installer.ranges import clashes
from weave_installer.ranges.choice import DEFAULTS
from weave_installer.ranges.clashes import HostNetwork
from weave_model.prefix import Prefix
from weave_runtime.rpc.coordination import Coordination

KEY = "range-objections-1"
# After so many, a node writes only if it has a new objection.
ENOUGH_NODES = 30


@dataclass(frozen=True, slots=True)
class Objections:
    """`nodes` have spoken. A host cannot use a CIDR in `clashing`, and has a wider route to one in
    `routed`. All are sorted."""

    nodes: tuple[str, ...] = ()
    clashing: tuple[str, ...] = ()
    routed: tuple[str, ...] = ()

    def weight(self, cidr: Prefix) -> int:
        """The range with the least is the best."""
        return 2 if str(cidr) in self.clashing else int(str(cidr) in self.routed)

    def with_those_of(self, node: str, host: HostNetwork) -> Objections:
        """Idempotent."""
        nodes = {*self.nodes, node} if len(self.nodes) < ENOUGH_NODES else self.nodes
        clashing = {*self.clashing, *(str(c) for c in DEFAULTS if clashes.find([c], host))}
        routed = {*self.routed, *(str(c) for c in DEFAULTS if clashes.is_routed(c, host))}
        return Objections(*(tuple(sorted(each)) for each in (nodes, clashing, routed)))

    def encode(self) -> bytes:
        """The value of the key."""
        return json.dumps(asdict(self)).encode()

    @classmethod
    def decode(cls, value: bytes) -> Objections:
        """A damaged value counts as empty."""
        try:
            return cls(**{key: tuple(map(str, texts)) for key, texts in json.loads(value).items()})
        except ValueError, TypeError, AttributeError:
            return cls()


async def share(coordination: Coordination, node: str, host: HostNetwork) -> Objections:
    """Adds those of this node, and returns all. Raises the errors of Coordination."""
    entry = await coordination.get(KEY)
    found = Objections.decode(entry.value) if entry else Objections()
    if (wanted := found.with_those_of(node, host)) != found:
        await coordination.compare_and_swap(KEY, entry.revision if entry else 0, wanted.encode())
    return wanted
