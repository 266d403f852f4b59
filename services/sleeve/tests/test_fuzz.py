"""Random input for everything that reads datagrams and packets. `SLEEVE_FUZZ` sets how much."""

from __future__ import annotations

import os
import random
import subprocess

import pytest

from services.sleeve.tests.library import CIPHERS, PACKETS
from services.sleeve.tests.network import Network
from tests.tiers import all_at_night
from weave_sleeve.core.cookies import Gate, first_code
from weave_sleeve.core.effects import Effect, Open, Send
from weave_sleeve.core.messages import MAC_BYTES

INPUTS = int(os.environ.get("SLEEVE_FUZZ", "1000000"))
AMOUNTS = all_at_night([INPUTS // 10, INPUTS], each_push=[INPUTS // 10])
# A million inputs take a minute on a quiet machine.
pytestmark = pytest.mark.timeout(600 * max(1, INPUTS // 1_000_000))


@pytest.mark.slow
@pytest.mark.parametrize("inputs", AMOUNTS)
def test_packet_loops_survive_any_input(inputs: int) -> None:
    subprocess.run(["make", "-s", "-C", PACKETS, "build/fuzz"], check=True)

    done = subprocess.run(
        [PACKETS / "build" / "fuzz", "1", str(inputs)], capture_output=True, text=True, check=False
    )

    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.slow
@pytest.mark.parametrize("inputs", AMOUNTS)
def test_handshakes_survive_any_input(inputs: int) -> None:
    """Some inputs have a right first code, as an attacker with the public key can make it."""
    network = Network()
    a, b = network.node("a"), network.node("b")
    a.know(b)
    b.know(a)
    initiation = sent(a.device.packet_waits(b.key, 0))
    own = sent(b.device.packet_waits(a.key, 0))
    response = sent(a.device.received(own, b.address, 0))
    source = random.Random(1)
    index = int.from_bytes(own[4:8], "little")
    cookie = Gate(CIPHERS, a.key, source.randbytes).cookie_reply(index, own, b.address, 0)
    # The index before the handshake is not protected, and an attacker can make the codes behind it.
    protected = slice(8, -2 * MAC_BYTES)
    true = {initiation[protected], response[protected]}

    for number in range(inputs):
        changed = bytearray(source.choice((initiation, response, cookie)))
        for _ in range(source.randrange(1, 4)):
            changed[source.randrange(len(changed))] = source.randrange(256)
        datagram = bytes(changed[: source.randrange(len(changed)) if number % 4 == 0 else None])
        # These have their full length, so they reach the cryptography.
        if number % 50 == 1:
            message = datagram[: -2 * MAC_BYTES]
            datagram = message + first_code(b.key, message) + bytes(MAC_BYTES)
        if datagram[protected] not in true:
            assert b.device.received(datagram, a.address, number / 10) == []

    effects = b.device.received(response, a.address, inputs / 10)
    assert any(isinstance(effect, Open) for effect in effects)


def sent(effects: list[Effect]) -> bytes:
    return next(effect.datagram for effect in effects if isinstance(effect, Send))
