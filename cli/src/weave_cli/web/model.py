"""What the page shows. Addresses and names are text, and nodes are named by their peer names."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from weave_client import Path


@dataclass(frozen=True, slots=True)
class Pod:
    """A pod with a network of its own."""

    # "shop/web". A container that is not a pod has its shortened id.
    name: str
    addresses: tuple[str, ...]
    labels: Mapping[str, str] = field(default_factory=dict)
    # The name, the protocol and the number of each port that has a name.
    ports: tuple[tuple[str, str, int], ...] = ()


@dataclass(frozen=True, slots=True)
class Node:
    """A node of the mesh."""

    peer: str
    name: str
    is_self: bool
    is_reachable: bool
    # In the network between the nodes. Empty: unknown.
    address: str
    # None: unknown.
    pods: int | None


@dataclass(frozen=True, slots=True)
class Limit:
    """Packets of pods from one node to another have no direct path, or only a narrow one."""

    source: str
    destination: str
    # The largest packet that passes. 0: none.
    mtu: int


@dataclass(frozen=True, slots=True)
class Arc:
    """Adjacent blocks of one owner. Start and size are parts of the range, from 0 to 1."""

    owner: str
    start: float
    size: float


@dataclass(frozen=True, slots=True)
class Ring:
    """The owners of one range."""

    # "10.32.0.0/12".
    universe: str
    addresses: float
    arcs: tuple[Arc, ...]


@dataclass(frozen=True, slots=True)
class Problem:
    """A current fault."""

    # A service of this node ("router"), a node ("n2"), or "mesh".
    part: str
    text: str


@dataclass(frozen=True, slots=True)
class Cluster:
    """One state of the whole cluster, as one node knows it."""

    # Sorted by name. This node comes first.
    nodes: tuple[Node, ...] = ()
    # Two positions in `nodes` for each mesh link.
    links: tuple[tuple[int, int], ...] = ()
    paths: tuple[Path, ...] = ()
    limits: tuple[Limit, ...] = ()
    rings: tuple[Ring, ...] = ()
    problems: tuple[Problem, ...] = ()
    # One sentence for each entry of the option egress.
    egress: tuple[str, ...] = ()
    # The services of this node without an answer. What they have told is old.
    silent: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Event:
    """A change of the cluster."""

    time_s: float
    # "fault", "repair" or "change".
    kind: str
    part: str
    text: str
