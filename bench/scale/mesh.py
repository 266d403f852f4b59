"""Simulated peers. Each has its own key, address and documents, but all share one replica."""

from __future__ import annotations

import asyncio
import random
from collections import defaultdict
from collections.abc import Iterable, Mapping
from contextlib import suppress
from ipaddress import IPv4Address

from bench.scale.cluster import published_pods
from bench.scale.members import DONOR, UNDERLAY, UNIVERSE, Member
from weave_gossip.codec.facts import FactsCodec
from weave_gossip.codec.frames import decode_frame, encode_frame
from weave_gossip.codec.greeting import Greeting
from weave_gossip.core import messages
from weave_gossip.core.broadcast.batches import batches
from weave_gossip.core.documents import Document, DocumentId, document_bytes, id_bytes
from weave_gossip.core.facts import TAG_BYTES, Link
from weave_gossip.core.keys.signatures import signed
from weave_gossip.core.peering.overlay import DEGREE
from weave_gossip.core.replica.store import Merged, Replica
from weave_gossip.network.errors import LinkError
from weave_gossip.network.link.certificate import authority_certificate, peer_certificate
from weave_gossip.network.link.credentials import Credentials
from weave_gossip.network.link.framing import ByteStream, PlainStream, encode_message, read_message
from weave_gossip.network.link.handshake import set_up
from weave_gossip.network.link.secret import derive_key
from weave_gossip.network.link.tls import make_contexts
from weave_ipam.codec.messages import decode_message
from weave_ipam.core.values.documents import TOPIC_MESSAGES, SpaceRequest
from weave_model.peer import PeerName
from weave_model.prefix import cover
from weave_model.ring import Grant


class _Side:
    """One peer in a handshake."""

    def __init__(self, member: Member, uid: str, credentials: Credentials) -> None:
        self.greeting = Greeting(key_ids=(credentials.key_id,))
        self.contexts = {credentials.key_id: make_contexts(credentials)}
        self.sign = member.signer.sign
        self._member, self._facts = member, member.facts(uid)

    def own_hello(self, epoch: int) -> messages.Hello:
        member, facts = self._member, self._facts
        return messages.Hello(
            *(member.name, facts.nickname, 1, facts.instance, facts.listen_port, member.signer.key),
            *(epoch, facts.node_uid, facts.features, facts.universes, facts.underlay_addresses),
        )

    def judge_hello(self, hello: messages.Hello, *, outbound: bool, epoch: int) -> None:
        del hello, outbound, epoch


class Mesh:
    """All simulated peers. Belongs to one event loop."""

    def __init__(self, secret: str) -> None:
        self.members: list[Member] = []
        self.lost_links = 0
        self._key = derive_key(secret, "")
        self._uids: dict[Member, str] = {}
        self._replica = Replica()
        self._links: dict[Member, dict[PeerName, Link]] = defaultdict(dict)
        self._streams: list[ByteStream] = []
        self._grants: tuple[Grant, ...] = ()
        self._rng = random.Random(1)

    def join(self, uids: Mapping[Member, str]) -> None:
        """Adds the next peers, with the UIDs of their Nodes. Each links to random others."""
        self.members += uids
        self._uids |= uids
        news, linked = [], set(uids)
        for member, uid in uids.items():
            news += [self._write(member, *at, data) for at, data in member.documents(uid).items()]
            news.append(self._write(member, "ring", "4", member.ring([])))
            news.append(self._write(member, "pods", "", published_pods(member)))
            for other in set(self._rng.choices(self.members, k=DEGREE // 2)) - {member}:
                linked.add(other)
                for here, there in ((member, other), (other, member)):
                    tag = there.signer.key[:TAG_BYTES]
                    self._links[here][there.name] = Link(there.name, here == member, tag)
        self._spread([*news, *map(self._write_links, linked), self._write_donor()])

    def relabel(self, member: Member, clients: int, version: int) -> None:
        """Publishes that so many of its pods are clients."""
        self._spread([self._write(member, "pods", "", published_pods(member, clients, version))])

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Answers a connection as the peer whose address the agent has dialled."""
        plain, key = PlainStream(reader, writer), self._key
        member = Member(int(IPv4Address(plain.local[0])) - int(UNDERLAY[0]))
        authority = authority_certificate(key.authority).decode()
        chain = peer_certificate(key.authority, str(member.name)).decode()
        credentials = Credentials(key.key_id, authority, chain, key.pair_value)
        with suppress(LinkError):
            if uid := self._uids.get(member):
                agreed = await set_up(plain, _Side(member, uid, credentials), outbound=False)
                await self._talk(member, agreed.hello, agreed.stream)
        plain.abort()

    async def _talk(self, member: Member, hello: messages.Hello, stream: ByteStream) -> None:
        self._streams.append(stream)
        self._links[member][hello.name] = Link(hello.name, False, hello.key[:TAG_BYTES])
        self._spread([self._write_links(member)])
        try:
            while True:
                _send(stream, self._answers(decode_frame(await read_message(stream))))
        finally:
            self.lost_links += 1
            self._streams.remove(stream)
            self._links[member].pop(hello.name, None)
            self._write_links(member)

    def _answers(self, message: messages.Message | None) -> Iterable[messages.Message]:
        replica = self._replica
        match message:
            case messages.Ping(nonce):
                yield messages.Pong(nonce, replica.state_digest)
            case messages.Documents(documents, _, is_reply):
                news = sum(replica.merge(each, must_fit=True) is Merged.NEWER for each in documents)
                if 2 * news < len(documents) and not is_reply:
                    yield messages.Prune()
            case messages.Announce(versions):
                if ids := tuple(each.id for each in versions if replica.is_newer(each)):
                    yield messages.Want(ids)
            case messages.Want(ids):
                for batch in batches(filter(None, map(replica.get, ids)), document_bytes):
                    yield messages.Documents(batch, reply=True)
            case messages.Digest(count, theirs) if theirs:
                held = {
                    number: [each.stamp for each in replica.bucket_documents(count, number)]
                    for number, digest in enumerate(replica.bucket_digests(count))
                    if digest != theirs[number]
                }
                for numbers in batches(held, lambda n: sum(id_bytes(v.id) for v in held[n])):
                    stamps = (stamp for number in numbers for stamp in held[number])
                    *parts, last = [*batches(stamps, lambda each: id_bytes(each.id))] or [()]
                    yield from (messages.Digest(count, (), (), part, True) for part in parts)
                    yield messages.Digest(count, (), numbers, last, True)
            case messages.Unicast(source, _, topic, payload) if topic == TOPIC_MESSAGES:
                if isinstance(request := decode_message(payload), SpaceRequest):
                    self._grants = (Grant(Member(0).block, 1, source, request.epoch),)
                    self._spread([self._write_donor()])
            case _:
                pass

    def _spread(self, documents: list[Document]) -> None:
        """As in a broadcast tree, one link brings the documents and the others announce them."""
        for stream in self._streams[:1]:
            _send(stream, [messages.Documents(tuple(documents))])
        for stream in self._streams[1:]:
            _send(stream, [messages.Announce(tuple(each.stamp for each in documents))])

    def _write_donor(self) -> Document:
        rest = [*cover(UNIVERSE.family, self.members[-1].block.end, UNIVERSE.end)]
        rest += [] if self._grants else [Member(0).block]
        return self._write(DONOR, "ring", "4", DONOR.ring(rest, self._grants))

    def _write_links(self, member: Member) -> Document:
        links = tuple(self._links[member].values())
        return self._write(member, "links", "", FactsCodec().encode_links(links))

    def _write(self, member: Member, topic: str, key: str, payload: bytes) -> Document:
        name = DocumentId(topic, member.name, key)
        version = held.version + 1 if (held := self._replica.get(name)) else 1
        document = signed(Document(name, 1, version, payload), member.signer)
        self._replica.merge(document, must_fit=True)
        return document


def _send(stream: ByteStream, frames: Iterable[messages.Message]) -> None:
    for frame in frames:
        stream.write(encode_message(encode_frame(frame)))
