"""What the router and the process that replaces a missing WireGuard module tell each other."""

from __future__ import annotations

import json
from dataclasses import dataclass, field, replace

from weave_model.prefix import Prefix

# The process sleeve imports this module. `typing` would take half a megabyte there.
TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

KEY_BYTES = 32


@dataclass(frozen=True, slots=True)
class WireGuardPeer:
    """Another node. It may send from the addresses in `blocks`, and gets packets to them.

    `underlay`, `port`: where it gets datagrams; empty and 0: not known. `keep_alive_s`: how often
    it must hear from this node; 0: there is no need. `shared_key`: empty if it stays as it is, and
    only zeros if there is none. `handshake_at`: the Unix time of the last handshake, 0 before the
    first. `lacks_headers`: the process cannot put packets for it into VXLAN, because it has not
    seen one of the kernel yet. Only the process sets these two.
    """

    key: bytes
    blocks: tuple[Prefix, ...]
    underlay: str = ""
    port: int = 0
    keep_alive_s: int = 0
    shared_key: bytes = field(default=b"", repr=False)
    handshake_at: int = 0
    lacks_headers: bool = False


@dataclass(frozen=True, slots=True)
class WireGuardSetup:
    """All that the router says about a device. `private_key`: empty if it stays as it is. `hosts`:
    the addresses that tunnels of this node have inside WireGuard, at most two of each family."""

    device: str
    mtu: int
    peers: tuple[WireGuardPeer, ...]
    private_key: bytes = field(default=b"", repr=False)
    hosts: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class WireGuardState:
    """What the process says about its device. Later states have only the peers that changed."""

    device: str
    key: bytes
    peers: tuple[WireGuardPeer, ...]


def encode_setup(setup: WireGuardSetup) -> bytes:
    """A line of JSON."""
    peers = list(map(_said, setup.peers))
    said: dict[str, Any] = {"device": setup.device, "mtu": setup.mtu, "peers": peers}
    said["hosts"] = list(setup.hosts)
    if setup.private_key:
        said["privateKey"] = setup.private_key.hex()
    return _line(said)


def decode_setup(line: bytes) -> WireGuardSetup:
    """The reverse of `encode_setup`. Raises ValueError without the content, which has keys."""
    try:
        said = json.loads(line)
        private_key = _key(said["privateKey"]) if "privateKey" in said else b""
        peers = tuple(map(_peer, said["peers"]))
        hosts = tuple(map(str, said["hosts"]))
        return WireGuardSetup(str(said["device"]), int(said["mtu"]), peers, private_key, hosts)
    except (KeyError, TypeError, ValueError, AttributeError) as error:
        raise ValueError(f"this is not a setup of WireGuard: {type(error).__name__}") from None


def encode_state(state: WireGuardState) -> bytes:
    """A line of JSON, without secrets."""
    peers = [_said(replace(peer, shared_key=b"")) for peer in state.peers]
    return _line({"device": state.device, "key": state.key.hex(), "peers": peers})


def decode_state(line: bytes) -> WireGuardState:
    """The reverse of `encode_state`. Raises ValueError."""
    try:
        said = json.loads(line)
        peers = tuple(map(_peer, said["peers"]))
        return WireGuardState(str(said["device"]), _key(said["key"]), peers)
    except (KeyError, TypeError, ValueError, AttributeError) as error:
        raise ValueError(f"this is not a state of WireGuard: {type(error).__name__}") from None


def _line(said: dict[str, Any]) -> bytes:
    return json.dumps(said, separators=(",", ":")).encode() + b"\n"


def _said(peer: WireGuardPeer) -> dict[str, Any]:
    said = {
        "key": peer.key.hex(),
        "blocks": [str(block) for block in peer.blocks],
        "underlay": peer.underlay,
        "port": peer.port,
        "keepAlive": peer.keep_alive_s,
        "handshakeAt": peer.handshake_at,
        "lacksHeaders": peer.lacks_headers,
    }
    return {**said, "sharedKey": peer.shared_key.hex()} if peer.shared_key else said


def _peer(said: dict[str, Any]) -> WireGuardPeer:
    if not isinstance(said["blocks"], list) or not isinstance(said["underlay"], str):
        raise TypeError
    return WireGuardPeer(
        _key(said["key"]),
        # Tuples made from an iterator pile up in CPython's free lists, 2,000 of each length.
        tuple([Prefix.parse(block) for block in said["blocks"]]),
        said["underlay"],
        int(said["port"]),
        int(said["keepAlive"]),
        _key(said["sharedKey"]) if "sharedKey" in said else b"",
        int(said["handshakeAt"]),
        bool(said.get("lacksHeaders")),
    )


def _key(text: str) -> bytes:
    key = bytes.fromhex(text)
    if len(key) != KEY_BYTES:
        raise ValueError("a key has another length")
    return key
