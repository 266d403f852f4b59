"""The values behind the recorded messages in frozen/protocol-1.json.

    python -m services.gossip.tests.shell.frozen_values

This command prints the messages that this release sends for these values. The file has those of
0.1.0, the first release.
"""

from __future__ import annotations

import json
from dataclasses import replace

from weave_gossip.codec.facts import FactsCodec
from weave_gossip.codec.frames import encode_frame
from weave_gossip.codec.greeting import Greeting, greeting_digest
from weave_gossip.codec.handshake import encode_greeting, encode_hello, encode_verdict
from weave_gossip.core.documents import Document, DocumentId, DocumentVersion
from weave_gossip.core.facts import TAG_BYTES, Link, PeerFacts, Removed
from weave_gossip.core.keys.signatures import signed
from weave_gossip.core.messages import (
    Announce,
    Digest,
    Documents,
    Hello,
    Message,
    Ping,
    Pong,
    Prune,
    Refusal,
    RefusalCode,
    Unicast,
    Want,
)
from weave_gossip.state.signing import Ed25519Signer, hello_bytes
from weave_model.peer import PeerName

ONE = PeerName.parse("7a:9f:c0:d4:b8:39")
TWO = PeerName.parse("02:00:00:00:00:02")
ID = DocumentId("ring", ONE, "4")
VERSION = DocumentVersion(ID, 3, 7, 0x0123456789ABCDEF)
# Each has the private key of a peer. The signatures of Ed25519 contain no random numbers.
SIGNER_OF_ONE = Ed25519Signer(b"the private key of peer one.....", is_new=False)
SIGNER_OF_TWO = Ed25519Signer(b"the private key of peer two.....", is_new=False)

GREETING = Greeting(
    min_protocol=1,
    max_protocol=1,
    cluster_id="blue",
    key_ids=(b"current!", b"previous"),
    nonce=bytes(range(16)),
)
# Here the same greeting comes from both sides.
HELLO_DIGEST = greeting_digest(encode_greeting(GREETING), encode_greeting(GREETING))
_HELLO = Hello(
    name=ONE,
    nickname="node1",
    incarnation=3,
    instance=b"instance",
    listen_port=6783,
    key=SIGNER_OF_ONE.key,
    link_epoch=9,
    node_uid="0b4b44bb-9d7b-4c69-a4b6-111111111111",
    features=("f1", "f2"),
    universes=("10.32.0.0/12", "fd00::/64"),
    underlay_addresses=(bytes([10, 0, 0, 1]), bytes(16)),
)
HELLO = replace(_HELLO, proof=SIGNER_OF_ONE.sign(hello_bytes(_HELLO, HELLO_DIGEST)))
LIMIT = Refusal(RefusalCode.LIMIT, "Connection limit reached (30)", ("10.0.0.2:6783",))
FACTS = PeerFacts(
    nickname="node1",
    instance=b"instance",
    listen_port=6783,
    node_uid="uid",
    features=("f1",),
    universes=("10.32.0.0/12",),
    underlay_addresses=(bytes([10, 0, 0, 1]),),
    min_protocol=1,
    max_protocol=1,
    software_version="0.1.0",
)
LINKS = (
    Link(TWO, outbound=True, key=SIGNER_OF_TWO.key[:TAG_BYTES]),
    Link(ONE, outbound=False, key=SIGNER_OF_ONE.key[:TAG_BYTES]),
)
REMOVED = (Removed(TWO, 5),)

FRAMES: dict[str, Message] = {
    "ping": Ping(1, 0xFEDCBA9876543210),
    "pong": Pong(1, 2),
    "documents": Documents(
        (
            signed(Document(ID, 3, 7, b"payload"), SIGNER_OF_ONE),
            signed(Document(DocumentId("endpoints", TWO, ""), 1, 2, withdrawn=True), SIGNER_OF_TWO),
        ),
        hops=2,
        reply=True,
    ),
    "announce": Announce((VERSION,)),
    "want": Want((ID,)),
    "prune": Prune(),
    "digest of buckets": Digest(4, bucket_digests=(1, 2, 3, 4), reply_wanted=True),
    "digest of versions": Digest(4, bucket_numbers=(2,), versions=(VERSION,)),
    "unicast": Unicast(ONE, TWO, "ask", b"question", 16),
    "forwarded unicast": signed(Unicast(ONE, TWO, "ask", b"question", 16), SIGNER_OF_ONE),
    "close": LIMIT,
}


def encoded() -> dict[str, bytes]:
    """The messages that this release sends for these values."""
    codec = FactsCodec()
    return {
        "greeting": encode_greeting(GREETING),
        "hello": encode_hello(HELLO, HELLO_DIGEST),
        "verdict accepted": encode_verdict(None),
        "verdict refused": encode_verdict(LIMIT),
        "facts": codec.encode_facts(FACTS),
        "links": codec.encode_links(LINKS),
        "removed": codec.encode_removed(REMOVED),
    } | {f"frame {body}": encode_frame(message) for body, message in FRAMES.items()}


if __name__ == "__main__":
    print(json.dumps({name: data.hex() for name, data in encoded().items()}, indent=1))
