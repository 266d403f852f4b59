"""The greeting: the first message of each side, unencrypted, and the rule that compares both.

Both sides see both greetings and call `judge`. So both reach the same result and know the reason
for a refusal. `judge(a, b)` accepts exactly when `judge(b, a)` does, with the same protocol and
key.
"""

from __future__ import annotations

import hashlib
from dataclasses import dataclass

from weave_gossip.core.messages import Refusal, RefusalCode
from weave_model.peer import PeerName

MAGIC = 0x57454156
# The protocol versions of this release.
MIN_PROTOCOL = 1
MAX_PROTOCOL = 1
# This release has at most two keys, the current and the previous one. A newer release may have
# more.
MAX_KEY_IDS = 8


@dataclass(frozen=True, slots=True)
class Greeting:
    """The greeting of one side. `key_ids`: one per accepted secret, the current one first."""

    magic: int = MAGIC
    min_protocol: int = MIN_PROTOCOL
    max_protocol: int = MAX_PROTOCOL
    cluster_id: str = ""
    key_ids: tuple[bytes, ...] = ()
    nonce: bytes = b""
    # This side has a secret and still accepts the other one without.
    secret_optional: bool = False
    # The dialler wants no link, but a TCP path to this UDP port of the other node. 0: a link.
    datagram_port: int = 0
    # The peer that asks for this path.
    datagram_peer: PeerName | None = None
    # TLS follows the verdict about this path. A path without it is refused.
    datagram_tls: bool = False
    # The version of the build. Empty: a release before 0.2.0.
    software_version: str = ""


@dataclass(frozen=True, slots=True)
class Agreement:
    """What both sides use for the link. `key_id` None: no encryption."""

    protocol: int
    key_id: bytes | None


def judge(mine: Greeting, theirs: Greeting) -> Agreement | Refusal:
    """Chooses protocol and key for both sides, or refuses."""
    if theirs.magic != MAGIC:
        return Refusal(RefusalCode.NOT_WEAVE, "the other side does not speak the weave protocol")
    if theirs.min_protocol > theirs.max_protocol or len(theirs.key_ids) > MAX_KEY_IDS:
        return Refusal(RefusalCode.MALFORMED, "the greeting contradicts itself")
    protocol = min(mine.max_protocol, theirs.max_protocol)
    if protocol < max(mine.min_protocol, theirs.min_protocol):
        return Refusal(
            RefusalCode.PROTOCOL,
            f"no common protocol version: here {_versions(mine)}, there {_versions(theirs)}; "
            f"upgrade {'this node' if mine.max_protocol < theirs.min_protocol else 'that peer'}",
        )
    if mine.cluster_id != theirs.cluster_id:
        return Refusal(
            RefusalCode.CLUSTER,
            f"another cluster: here {mine.cluster_id!r}, there {theirs.cluster_id[:64]!r}",
        )
    return _judge_keys(mine, theirs, protocol)


def _versions(side: Greeting) -> str:
    build = f" (weave {side.software_version})" if side.software_version else ""
    return f"{side.min_protocol}..{side.max_protocol}{build}"


def _judge_keys(ours: Greeting, other: Greeting, protocol: int) -> Agreement | Refusal:
    mine, theirs = ours.key_ids, other.key_ids
    if not theirs and (not mine or ours.secret_optional):
        return Agreement(protocol, None)
    if not theirs:
        return Refusal(RefusalCode.SECRET_MISSING, "no secret there, but one is set here")
    if not mine and other.secret_optional:
        return Agreement(protocol, None)
    if not mine:
        return Refusal(RefusalCode.SECRET_UNWANTED, "no secret here, but one is set there")
    common = set(mine) & set(theirs)
    if not common:
        return Refusal(RefusalCode.SECRET_WRONG, "wrong secret")
    # During a change of the secret both sides may accept two. They take the one that is first in
    # both lists together, or else the lower id.
    best = min(common, key=lambda key_id: (mine.index(key_id) + theirs.index(key_id), key_id))
    return Agreement(protocol, best)


def greeting_digest(dialler: bytes, listener: bytes) -> bytes:
    """SHA-256 over the bytes of both greetings. Detects a greeting that was changed on the way."""
    return hashlib.sha256(dialler + listener).digest()
