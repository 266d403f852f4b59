"""A process runs for months, while keys rotate and peers gain and lose address blocks."""

from contextlib import closing
from dataclasses import replace

import pytest

from services.sleeve.tests.packets import udp
from services.sleeve.tests.sleeves import Sleeve
from tests.soak.gauges import of_process
from tests.waiting import wait_until
from weave_model.prefix import Prefix

pytestmark = pytest.mark.slow

PACKET = udp("10.32.0.1", "10.40.0.1", b"there")
NOISE_KIB = 400


@pytest.fixture
def ends(tmp_path, library):
    with (
        closing(Sleeve(tmp_path, library, "a", "10.32.0.0/16")) as a,
        closing(Sleeve(tmp_path, library, "b", "10.40.0.0/16")) as b,
    ):
        a.start([b.as_peer()])
        b.start([a.as_peer()])
        a.send(PACKET)
        b.receive()
        yield a, b


def gauge(end, name):
    return of_process("sleeve", end.process.pid)[f"sleeve {name}"]


def test_memory_stays_level_while_the_blocks_of_a_peer_change(ends):
    a, b = ends
    peer, blocks = b.as_peer(), tuple(Prefix.parse(f"10.40.{n}.0/24") for n in range(19))
    before = gauge(a, "KiB of memory")

    for number in range(8000):
        a.set_up([replace(peer, blocks=blocks[number % 8 :])])

    assert gauge(a, "KiB of memory") - before < NOISE_KIB


def test_memory_stays_level_while_keys_rotate(ends):
    a, b = ends
    before, threads = gauge(a, "KiB of memory"), gauge(a, "threads")

    for number in range(30):
        with a.replace_device(f"wg{number}"), b.replace_device(f"wg{number}"):
            # The packet waits for the session.
            a.send(PACKET)
            b.hand_over([a.as_peer()])
            a.hand_over([b.as_peer()])
            b.receive()
        wait_until(lambda: gauge(a, "threads") <= threads)

    assert gauge(a, "KiB of memory") - before < NOISE_KIB
