"""A session continues with a peer that has agreed on private message types (packets/former.h).

The former packet loops agree on them only if the processor has AES instructions.
"""

from dataclasses import replace

import pytest

from scripts.former_releases import resolve
from services.sleeve.tests.library import LIBRARY
from services.sleeve.tests.packets import Tcp, is_intact, udp
from services.sleeve.tests.test_vxlan import POD_A, POD_B
from services.sleeve.tests.test_wire import (
    CONTENT,
    HEADERS,
    OFFLOAD,
    PACKETS,
    THIRD,
    joined,
    transfer,
)
from tests.upgrade import releases

pytestmark = pytest.mark.slow

DATA, PRIVATE = {4}, {5, 6}


def answer(source, target, content):
    """The content tells it from an earlier packet that a restart has repeated."""
    source.send(packet := udp(POD_B, POD_A, content))
    while target.receive()[1] != packet:
        pass


def restart(ends, library):
    a, b, between = ends
    b.kill()
    b.library = library
    b.start([replace(a.as_peer(), port=between.ends[1].getsockname()[1]), THIRD])


@pytest.fixture
def ends(tmp_path):
    """The second node has just been upgraded."""
    with joined(tmp_path, releases.built(resolve("7e9261b2")).packet_loops) as made:
        # The restart may repeat the packet that waited for the session, and the last one.
        # These have no padding, so they do not end the offer in the padding of the second.
        for content in (b"wait", b"old", b"last"):
            answer(made[1], made[0], content)
        restart(made, LIBRARY)
        yield made


def test_private_types_are_read_end_with_the_first_answer_and_return_after_a_rollback(ends):
    a, b, between = ends

    transfer(a, b)
    assert between.types() >= PRIVATE

    between.messages.clear()
    answer(b, a, b"new")
    transfer(a, b)
    assert between.types() == DATA

    restart(ends, a.library)
    answer(b, a, b"again")
    transfer(a, b)
    assert between.types() == DATA | PRIVATE


def test_gso_message_for_another_node_becomes_packets_in_vxlan(ends):
    a, b, between = ends
    transfer(a, b)

    a.send(Tcp(POD_A, "10.40.0.99", 1000, CONTENT).packet(), OFFLOAD)

    inner = [b.receive()[1][50:] for _ in range(PACKETS)]
    assert b"".join(packet[HEADERS:] for packet in inner) == CONTENT
    assert all(map(is_intact, inner))
    assert sum(message[0] == 5 for message in between.messages) == 2
