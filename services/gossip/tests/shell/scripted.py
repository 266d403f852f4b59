"""A peer of another release, which the test plays message by message."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field

from weave.mesh.v1 import mesh_pb2
from weave_gossip.codec.frames import document_from_proto, document_to_proto
from weave_gossip.codec.greeting import greeting_digest
from weave_gossip.codec.handshake import decode_hello
from weave_gossip.core.keys.signatures import signed
from weave_gossip.network.link.framing import PlainStream, encode_message, read_message
from weave_gossip.state.signing import Ed25519Signer, hello_bytes

PATIENCE_S = 10


@dataclass
class ScriptedPeer:
    """The test chooses all its bytes except signatures. It answers pings like any peer."""

    stream: PlainStream
    signer: Ed25519Signer
    frames: asyncio.Queue[mesh_pb2.Frame] = field(default_factory=asyncio.Queue)
    reader: asyncio.Task[None] | None = None
    their_hello: mesh_pb2.Hello = field(default_factory=mesh_pb2.Hello)
    their_greeting: mesh_pb2.Greeting = field(default_factory=mesh_pb2.Greeting)
    verdict: mesh_pb2.Verdict = field(default_factory=mesh_pb2.Verdict)

    @classmethod
    async def dial(
        cls, port: int, greeting: bytes, hello: bytes, signer: Ed25519Signer
    ) -> ScriptedPeer:
        """Goes through the handshake. It adds to `hello` the key, and what depends on both
        greetings: the digest and the proof."""
        stream = PlainStream(*await asyncio.open_connection("127.0.0.1", port))
        self = cls(stream, signer)
        stream.write(encode_message(greeting))
        theirs = await read_message(stream)
        self.their_greeting.ParseFromString(theirs)
        digest = greeting_digest(greeting, theirs)
        # If a field comes twice, the last one counts.
        hello += mesh_pb2.Hello(greeting_digest=digest, key=signer.key).SerializeToString()
        said, _ = decode_hello(hello)  # type: ignore[misc]
        proof = mesh_pb2.Hello(proof=signer.sign(hello_bytes(said, digest)))
        stream.write(encode_message(hello + proof.SerializeToString()))
        self.their_hello.ParseFromString(await read_message(stream))
        self.verdict.ParseFromString(await read_message(stream))
        stream.write(encode_message(mesh_pb2.Verdict(accepted=True).SerializeToString()))
        self.reader = asyncio.ensure_future(self._read())
        return self

    def say(self, frame: mesh_pb2.Frame | bytes) -> None:
        data = frame if isinstance(frame, bytes) else frame.SerializeToString()
        self.stream.write(encode_message(data))

    def signed(self, document: mesh_pb2.Document) -> mesh_pb2.Document:
        """The document with the signature of this peer."""
        return document_to_proto(signed(document_from_proto(document), self.signer))

    async def hears(self, body: str) -> mesh_pb2.Frame:
        """Skips other frames and returns the next one with this body."""
        async with asyncio.timeout(PATIENCE_S):
            while True:
                frame = await self.frames.get()
                if frame.WhichOneof("body") == body:
                    return frame

    async def hears_document(self, topic: str) -> mesh_pb2.Document:
        """Waits for a document of a topic, and requests it if it is only announced."""
        async with asyncio.timeout(PATIENCE_S):
            while True:
                frame = await self.frames.get()
                wanted = [each.id for each in frame.announce.versions if each.id.topic == topic]
                if wanted:
                    self.say(mesh_pb2.Frame(want=mesh_pb2.Want(ids=wanted)))
                for document in frame.documents.documents:
                    if document.id.topic == topic:
                        return document

    async def leave(self) -> None:
        self.stream.abort()
        if self.reader is not None:
            await asyncio.wait({self.reader})
            self.reader.exception()

    async def _read(self) -> None:
        while True:
            frame = mesh_pb2.Frame()
            frame.ParseFromString(await read_message(self.stream))
            if frame.HasField("ping"):
                pong = mesh_pb2.Pong(nonce=frame.ping.nonce, state_digest=frame.ping.state_digest)
                self.say(mesh_pb2.Frame(pong=pong))
            self.frames.put_nowait(frame)
