"""Values that the core reports to watches, `weave status` and metrics."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum

from weave_gossip.core.documents import DocumentId
from weave_model.peer import PeerName


@dataclass(frozen=True, slots=True)
class PeerView:
    """A peer as its newest documents describe it."""

    name: PeerName
    nickname: str
    is_self: bool
    # A path of two-way links leads there. Always true for this peer itself.
    reachable: bool
    incarnation: int
    node_uid: str = ""
    underlay_addresses: tuple[bytes, ...] = ()
    universes: tuple[str, ...] = ()
    features: tuple[str, ...] = ()
    # Only for this peer itself: another machine uses its name, so neither may hand out addresses.
    # Otherwise empty.
    collision: str = ""
    # Set by the shell: the machine was deleted from the cluster.
    departed: bool = False
    software_version: str = ""
    # Set by the shell, see nat.py.
    external_addresses: tuple[str, ...] = ()
    link_address: str = ""
    node_addresses: tuple[str, ...] = ()
    # That of its Kubernetes cluster, see one_cluster.py.
    cluster_uid: str = ""


class ConnectionState(Enum):
    CONNECTING = "connecting"
    ESTABLISHED = "established"
    # The last dial failed, and the next one is running.
    RETRYING = "retrying"
    # The last dial failed: see `last_error` and `next_try`.
    FAILED = "failed"


@dataclass(frozen=True, slots=True)
class Connection:
    """A link, or an address that this peer wants a link to."""

    address: str
    outbound: bool
    state: ConnectionState
    peer: PeerName | None = None
    nickname: str = ""
    last_error: str = ""
    # On the shell's clock. None: no further dial is planned.
    next_try: float | None = None
    # Round trip of the last ping. None before the first pong.
    rtt_s: float | None = None
    # The last dial was refused, because the settings of the two sides do not fit.
    settings_differ: bool = False


@dataclass(frozen=True, slots=True)
class PeerLink:
    peer: PeerName
    nickname: str
    outbound: bool
    # The other end lists the link, too.
    established: bool
    # Where the other end listens. Empty if unknown.
    address: str = ""


@dataclass(frozen=True, slots=True)
class PeerLinks:
    """A peer and the links that its document lists."""

    peer: PeerView
    links: tuple[PeerLink, ...]


@dataclass(frozen=True, slots=True)
class QuarantinedDocument:
    """A version that a consumer could not read. The mesh still stores and forwards it."""

    id: DocumentId
    incarnation: int
    version: int
    reason: str
    since: float


@dataclass(frozen=True, slots=True)
class MeshStatus:
    """Counts for status and metrics."""

    documents: int
    state_digest: int
    links: int
    reachable_peers: int
    known_peers: int
    terminated_connections: int
    connection_limit: int
