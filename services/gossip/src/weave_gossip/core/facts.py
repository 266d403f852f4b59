"""The content of documents that the mesh writes itself, and the codec that the shell provides."""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple, Protocol

from weave_model.peer import PeerName

# How many bytes of a key a list of links contains. Enough to tell two keys of one peer apart.
TAG_BYTES = 4

# A feature of every peer. 0.4.0 uses TLS on a TCP path only with a peer that announces it.
TCP_PATH_TLS = "tcp-path-tls"
# A feature, followed by a range. The peer has widened that range, and accepts peers that have not.
WIDENED = "widened:"


@dataclass(frozen=True, slots=True)
class PeerFacts:
    """Payload of topic `peers`: what a peer says about itself."""

    nickname: str
    # Random for each process.
    instance: bytes
    listen_port: int
    node_uid: str = ""
    features: tuple[str, ...] = ()
    universes: tuple[str, ...] = ()
    # 4 or 16 bytes each, preferred first.
    underlay_addresses: tuple[bytes, ...] = ()
    min_protocol: int = 1
    max_protocol: int = 1
    software_version: str = ""
    cluster_uid: str = ""


class Link(NamedTuple):
    """One link in the list of a peer: payload of topic `links`."""

    peer: PeerName
    outbound: bool
    # The first TAG_BYTES of the key that the other end proved, see keys/keyring.py.
    key: bytes


class Removed(NamedTuple):
    """The incarnations of `peer` up to this one were removed: payload of topic `removed`."""

    peer: PeerName
    incarnation: int


class PayloadCodec(Protocol):
    """Converts payloads. The `decode_` methods raise only ValueError, with the wrong value."""

    def encode_facts(self, facts: PeerFacts) -> bytes: ...
    def decode_facts(self, payload: bytes) -> PeerFacts: ...
    def encode_links(self, links: tuple[Link, ...]) -> bytes: ...
    def decode_links(self, payload: bytes) -> tuple[Link, ...]: ...
    def encode_removed(self, removed: tuple[Removed, ...]) -> bytes: ...
    def decode_removed(self, payload: bytes) -> tuple[Removed, ...]: ...
