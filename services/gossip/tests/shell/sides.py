"""The sides of a handshake: names, credentials, and a peer with a given verdict."""

from __future__ import annotations

import functools
import os
from collections.abc import Mapping
from dataclasses import dataclass, field

from weave_gossip.codec.greeting import Greeting
from weave_gossip.core.keys.signatures import KEY_BYTES, Signer
from weave_gossip.core.messages import Hello, Refusal
from weave_gossip.network.link.credentials import Credentials, make_credentials
from weave_gossip.network.link.tls import TlsContexts
from weave_gossip.state.signing import Ed25519Signer
from weave_model.peer import PeerName


@dataclass
class FakeSide:
    """A peer that judges hellos by a given verdict and remembers them."""

    name: PeerName
    greeting: Greeting = field(default_factory=Greeting)
    contexts: Mapping[bytes, TlsContexts] = field(default_factory=dict)
    verdict: Refusal | None = None
    hello_name: PeerName | None = None
    judged: list[tuple[Hello, bool, int]] = field(default_factory=list)
    signer: Signer = field(
        default_factory=lambda: Ed25519Signer(os.urandom(KEY_BYTES), is_new=True)
    )

    def sign(self, data: bytes) -> bytes:
        return self.signer.sign(data)

    def own_hello(self, epoch: int) -> Hello:
        return Hello(
            name=self.hello_name or self.name,
            nickname=f"nick-{self.name[-1]}",
            incarnation=1,
            instance=bytes(8),
            listen_port=6783,
            key=self.signer.key,
            link_epoch=epoch,
        )

    def judge_hello(self, hello: Hello, *, outbound: bool, epoch: int) -> Refusal | None:
        self.judged.append((hello, outbound, epoch))
        return self.verdict


@functools.cache
def credentials(secret: str, cluster_id: str = "", name: str = "") -> Credentials:
    """Makes the credentials of the service. This is slow, so it happens only once."""
    return make_credentials(secret, cluster_id, name)


def peer_name(number: int) -> PeerName:
    return PeerName(b"\x02" + number.to_bytes(5, "big"))
