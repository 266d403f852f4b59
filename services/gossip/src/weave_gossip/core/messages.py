"""The messages between peers: one dataclass for each body of `weave.mesh.v1.Frame`, and Hello.

The shell's codec converts them from and to protobuf. If a message cannot be converted (bad length,
unknown enum value), the shell closes the link with MALFORMED. The core checks all other bounds.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntEnum

from weave_gossip.core.documents import Document, DocumentId, DocumentVersion
from weave_model.peer import PeerName


class RefusalCode(IntEnum):
    """Numbers as in mesh.proto. UNSPECIFIED: an error of the network."""

    UNSPECIFIED = 0
    NOT_WEAVE = 1
    PROTOCOL = 2
    CLUSTER = 3
    SECRET_WRONG = 4
    SECRET_MISSING = 5
    SECRET_UNWANTED = 6
    TAMPERED = 7
    SELF = 8
    NAME_COLLISION = 9
    STALE_INCARNATION = 10
    DUPLICATE = 11
    LIMIT = 12
    UNIVERSE = 13
    MALFORMED = 14
    SHUTDOWN = 15
    SHED = 16
    TIMEOUT = 17
    UNKNOWN_HOST = 18


# A retry cannot help until an operator changes something.
PERMANENT_REFUSALS = frozenset({RefusalCode.SELF, RefusalCode.NAME_COLLISION})
# The settings of the two sides do not fit.
MISMATCHES = frozenset(
    {
        RefusalCode.PROTOCOL,
        RefusalCode.CLUSTER,
        RefusalCode.SECRET_WRONG,
        RefusalCode.SECRET_MISSING,
        RefusalCode.SECRET_UNWANTED,
        RefusalCode.NAME_COLLISION,
        RefusalCode.UNIVERSE,
    }
)


@dataclass(frozen=True, slots=True)
class Refusal:
    """Why a link was refused or closed. `reason` is one sentence with the values."""

    code: RefusalCode
    reason: str
    # Addresses ("10.0.0.2:6783") that the refused peer may try instead.
    alternatives: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Hello:
    """What a peer says about itself on a new link. The shell adds the greeting digest."""

    name: PeerName
    nickname: str
    incarnation: int
    instance: bytes
    listen_port: int
    # The public key for the peer's signatures.
    key: bytes
    link_epoch: int = 0
    node_uid: str = ""
    features: tuple[str, ...] = ()
    universes: tuple[str, ...] = ()
    underlay_addresses: tuple[bytes, ...] = ()
    # Shows that the peer holds the private key. The shell creates and checks it.
    proof: bytes = b""
    # The shell sets and checks it, see one_cluster.py.
    cluster_uid: str = ""


@dataclass(frozen=True, slots=True)
class Ping:
    nonce: int
    state_digest: int


@dataclass(frozen=True, slots=True)
class Pong:
    nonce: int
    state_digest: int


@dataclass(frozen=True, slots=True)
class Documents:
    documents: tuple[Document, ...]
    # The maximum number of hops that one of the documents has made.
    hops: int = 0
    # The documents answer a Want, so the receiver does not prune the link.
    reply: bool = False


@dataclass(frozen=True, slots=True)
class Announce:
    versions: tuple[DocumentVersion, ...]


@dataclass(frozen=True, slots=True)
class Want:
    ids: tuple[DocumentId, ...]


@dataclass(frozen=True, slots=True)
class Prune:
    pass


@dataclass(frozen=True, slots=True)
class Digest:
    buckets: int
    bucket_digests: tuple[int, ...] = ()
    bucket_numbers: tuple[int, ...] = ()
    versions: tuple[DocumentVersion, ...] = ()
    reply_wanted: bool = False


@dataclass(frozen=True, slots=True)
class Unicast:
    source: PeerName
    destination: PeerName
    topic: str
    payload: bytes
    ttl: int
    # The signature of the source, see keys/signatures.py. Empty on a link between the two peers.
    signature: bytes = b""


# A Refusal is the frame body `close`, the last message on a link.
Message = Ping | Pong | Documents | Announce | Want | Prune | Digest | Unicast | Refusal


def describe_collision(name: PeerName, one: str, other: str) -> str:
    """The sentence of Weave Net about two machines with one name."""
    return f'local "{name}({one})" and remote "{name}({other})" peer names collision'
