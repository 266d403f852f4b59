"""An established link carries frames. Silence, blockage, malformed bytes or a request end it."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

import pytest

from weave_gossip.codec.frames import decode_frame, encode_frame
from weave_gossip.core.documents import Document, DocumentId
from weave_gossip.core.effects import LinkId
from weave_gossip.core.messages import Documents, Message, Ping, Refusal, RefusalCode, Unicast
from weave_gossip.network.link.framing import encode_message, read_message
from weave_gossip.network.link.link import (
    DRAIN_S,
    LINGER_S,
    PART_S,
    SEND_BUFFER_BYTES,
    SILENCE_S,
    TURN_DOCUMENTS,
    EstablishedLink,
)
from weave_model.peer import PeerName

MakeStreams = Callable[..., Any]
ID = LinkId(7)
PING = Ping(1, 2)
NAME = PeerName(b"\x02\0\0\0\0\x01")


class Events:
    def __init__(self) -> None:
        self.seen: asyncio.Queue[Message | Refusal | str] = asyncio.Queue()

    def link_received(self, link: LinkId, message: Message) -> None:
        self.seen.put_nowait(message)

    def link_drained(self, link: LinkId) -> None:
        self.seen.put_nowait("drained")

    def link_ended(self, link: LinkId, refusal: Refusal) -> None:
        self.seen.put_nowait(("ended", refusal))  # type: ignore[arg-type]

    async def next(self) -> Any:
        async with asyncio.timeout(5):
            return await self.seen.get()


async def test_link_carries_frames_in_both_directions(make_streams: MakeStreams) -> None:
    here, there = await make_streams()
    events = Events()
    link = EstablishedLink(ID, here, events)

    there.write(encode_message(encode_frame(PING)))
    link.send(PING)

    assert await events.next() == PING
    assert decode_frame(await read_message(there)) == PING
    link.close(None)


async def test_link_gives_others_a_turn_between_messages(make_streams: MakeStreams) -> None:
    """A neighbour that sends without a pause must not delay the pings of others."""
    here, there = await make_streams()
    events = Events()
    author = Document(DocumentId("ring", NAME, ""), 1, 1)
    flood = [PING] * 100 + [Documents((author,) * 10 * TURN_DOCUMENTS)]
    there.write(b"".join(encode_message(encode_frame(each)) for each in flood))
    await there.drain()
    link = EstablishedLink(ID, here, events)

    turns: list[list[Any]] = []
    documents = 0
    async with asyncio.timeout(10):
        while documents < 10 * TURN_DOCUMENTS:
            await asyncio.sleep(0)
            turns.append([events.seen.get_nowait() for _ in range(events.seen.qsize())])
            documents += sum(len(getattr(each, "documents", ())) for each in turns[-1])

    assert max(map(len, turns)) == 1
    assert documents == 10 * TURN_DOCUMENTS
    link.close(None)


async def test_link_sends_the_reason_as_its_last_frame(make_streams: MakeStreams) -> None:
    here, there = await make_streams()
    link = EstablishedLink(ID, here, Events())
    shed = Refusal(RefusalCode.SHED, "one link too many")

    link.close(shed)

    assert decode_frame(await read_message(there)) == shed
    there.finish()
    async with asyncio.timeout(5):
        await link.closed()


async def test_link_reports_nothing_after_close(make_streams: MakeStreams) -> None:
    here, there = await make_streams()
    events = Events()
    link = EstablishedLink(ID, here, events)

    link.close(None)
    there.write(encode_message(encode_frame(PING)))
    there.finish()
    await link.closed()

    assert events.seen.empty()


async def test_link_closes_although_the_peer_hangs(make_streams: MakeStreams, clock: Any) -> None:
    here, _ = await make_streams()
    link = EstablishedLink(ID, here, Events())

    link.close(Refusal(RefusalCode.SHUTDOWN, "shutting down"))
    await clock.advance(LINGER_S + 0.1)

    async with asyncio.timeout(1):
        await link.closed()


async def test_link_notices_parts_of_a_message_on_a_slow_line(
    make_streams: MakeStreams, clock: Any
) -> None:
    here, there = await make_streams()
    events = Events()
    link = EstablishedLink(ID, here, events)
    message = encode_message(encode_frame(PING))
    noticed = []

    for part in (message[:6], message[6:8], b"", message[8:]):
        await clock.advance(PART_S + 0.1)
        there.write(part)
        await clock.advance(0)
        noticed.append(link.has_received_part())

    assert await events.next() == PING
    assert noticed == [True, True, False, False]
    link.close(None)


async def test_link_ends_when_the_peer_closes_the_connection(make_streams: MakeStreams) -> None:
    here, there = await make_streams()
    events = Events()
    EstablishedLink(ID, here, events)

    there.abort()

    assert await events.next() == (
        "ended",
        Refusal(RefusalCode.UNSPECIFIED, "the peer closed the connection"),
    )


@pytest.mark.parametrize(
    ("sent", "reason"),
    [
        (encode_message(b"\xff\xff"), "malformed frame: not a valid frame"),
        # A unicast whose source has one byte.
        (encode_message(b"\x42\x03\x0a\x01\x07"), "malformed frame: peer name"),
    ],
)
async def test_link_ends_with_a_reason_for_the_peer_after_malformed_bytes(
    make_streams: MakeStreams, sent: bytes, reason: str
) -> None:
    here, there = await make_streams()
    events = Events()
    EstablishedLink(ID, here, events)

    there.write(sent)

    _, refusal = await events.next()
    assert refusal.code is RefusalCode.MALFORMED
    assert reason in refusal.reason
    assert decode_frame(await read_message(there)) == refusal
    there.abort()


async def test_link_ignores_a_frame_of_a_newer_release(
    make_streams: MakeStreams,
) -> None:
    here, there = await make_streams()
    events = Events()
    link = EstablishedLink(ID, here, events)

    # Field 99, length-delimited.
    there.write(encode_message(b"\x9a\x06\x01x"))
    there.write(encode_message(encode_frame(PING)))

    assert await events.next() == PING
    link.close(None)


async def test_link_ends_after_silence(make_streams: MakeStreams, clock: Any) -> None:
    here, there = await make_streams()
    events = Events()
    EstablishedLink(ID, here, events)
    await clock.advance(0)

    await clock.advance(SILENCE_S - 0.5)
    assert events.seen.empty()
    await clock.advance(0.6)

    assert await events.next() == (
        "ended",
        Refusal(RefusalCode.TIMEOUT, "nothing received for 8 s"),
    )
    assert decode_frame(await read_message(there)) is not None


async def test_link_stays_while_bytes_arrive(make_streams: MakeStreams, clock: Any) -> None:
    here, there = await make_streams()
    events = Events()
    link = EstablishedLink(ID, here, events)

    for _ in range(3):
        await clock.advance(SILENCE_S - 1)
        there.write(encode_message(encode_frame(PING)))
        assert await events.next() == PING

    link.close(None)


async def test_link_reads_waiting_bytes_first_after_the_process_was_stopped(
    make_streams: MakeStreams, clock: Any
) -> None:
    """After SIGSTOP and SIGCONT all timers are late, and messages of peers wait in the kernel."""
    here, there = await make_streams()
    events = Events()
    link = EstablishedLink(ID, here, events)
    await clock.advance(0)

    there.write(encode_message(encode_frame(PING)))
    await clock.jump(3600)

    assert await events.next() == PING
    assert events.seen.empty()
    link.close(None)


async def fill(link: EstablishedLink) -> None:
    frame = Unicast(NAME, NAME, "topic", bytes(SEND_BUFFER_BYTES), 1)
    while link.send(frame):
        pass


async def test_link_reports_a_full_send_buffer_and_its_end_once(make_streams: MakeStreams) -> None:
    here, there = await make_streams(send_buffer=4096)
    events = Events()
    link = EstablishedLink(ID, here, events)

    await fill(link)
    assert link.send(PING)
    reading = asyncio.ensure_future(_drop_all(there))

    assert await events.next() == "drained"
    link.close(None)
    reading.cancel()


async def _drop_all(stream: Any) -> None:
    while await stream.read_some():
        pass


async def test_link_ends_when_the_peer_reads_nothing(make_streams: MakeStreams, clock: Any) -> None:
    here, there = await make_streams(send_buffer=4096)
    events = Events()
    link = EstablishedLink(ID, here, events)
    await fill(link)
    await clock.advance(0)

    # The peer still sends, so the link does not end by silence. In the first period the kernel may
    # still take some bytes.
    seen: Any = PING
    while seen == PING:
        there.write(encode_message(encode_frame(PING)))
        await clock.advance(DRAIN_S / 2)
        seen = await events.next()

    assert seen == ("ended", Refusal(RefusalCode.TIMEOUT, "nothing could be sent for 8 s"))


async def test_link_carries_a_large_frame(make_streams: MakeStreams) -> None:
    here, there = await make_streams(send_buffer=4096)
    events, others = Events(), Events()
    link, other = EstablishedLink(ID, here, events), EstablishedLink(ID, there, others)
    message = Unicast(NAME, NAME, "topic", bytes(1_000_000), 1)

    link.send(message)

    assert await others.next() == message
    link.close(None)
    other.close(None)
