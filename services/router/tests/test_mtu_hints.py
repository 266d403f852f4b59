"""A hint starts probes, and only their results lower the MTU of a path."""

import random
import struct

import pytest
from hypothesis import given
from hypothesis import strategies as st

from services.router.tests.played_paths import AT_B, AT_C, OWN, B, C, Rig
from services.router.tests.tunnels_played import MTU, target
from services.router.tests.worlds import SELF
from weave_model.prefix import Prefix
from weave_router.core.encryption import Mode
from weave_router.core.paths import effects, mtu_hint
from weave_router.core.paths.path_choice import Reach
from weave_router.core.paths.path_mtu import CHECK_TRIES
from weave_router.core.paths.prober import SMALL_BYTES, Prober
from weave_router.features.too_big.core.message import TooBig, parse

FLOOR, STEP_S = 1280, 0.01


class Tunnel:
    """One probed tunnel, just after its MTU was verified. The next routine test is 15 s away."""

    def __init__(self, seed=1, limit=MTU):
        self.now, self.limit, self.rtt_s = 0.0, limit, 0.0
        self.prober = Prober(random.Random(seed))
        self.prober.follow({B: target(FLOOR)}, 0.0)
        self._answers, self.sizes, self.mtus = [], [], []
        self.run(0.5)
        self.sizes, self.mtus = [], []

    @property
    def mtu(self):
        return self.prober.verdicts()[B].mtu

    def hint(self, size):
        return self.prober.hint(B, size, self.now)

    def run(self, seconds, each_step=lambda: None):
        for _ in range(round(seconds / STEP_S)):
            each_step()
            for probe in self.prober.due(self.now):
                self.sizes += [probe.size] * (probe.size != SMALL_BYTES)
                if probe.size <= self.limit:
                    self._answers.append((self.now + self.rtt_s, probe.token))
            while self._answers and self._answers[0][0] <= self.now:
                self.prober.answered(self._answers.pop(0)[1], self.now)
            self.mtus += [self.mtu] * (self.mtus[-1:] != [self.mtu])
            self.now += STEP_S


@pytest.mark.parametrize("rtt_s", [0, 0.3])
def test_true_hint_lowers_the_mtu_without_a_search(rtt_s):
    tunnel = Tunnel()
    tunnel.limit, tunnel.rtt_s = 1350, rtt_s

    assert tunnel.hint(1350)
    tunnel.run(0.4 + rtt_s)
    assert tunnel.mtu == 1350

    tunnel.run(10)
    assert tunnel.mtus == [MTU, 1350]
    assert set(tunnel.sizes) == {MTU, 1350, 1351}


def test_mtu_comes_back_after_a_true_hint():
    tunnel = Tunnel()
    tunnel.limit = 1350
    tunnel.hint(1350)
    tunnel.run(5)

    tunnel.limit = MTU
    tunnel.run(60)

    assert tunnel.mtu == MTU


def test_hint_ends_the_wait_for_the_first_mtu():
    tunnel = Tunnel(limit=1350)

    tunnel.hint(1350)
    tunnel.run(0.4)

    assert tunnel.mtu == 1350


def test_false_hint_costs_one_round():
    tunnel = Tunnel()

    tunnel.hint(1350)
    tunnel.run(10)

    assert (tunnel.mtus, tunnel.sizes) == ([MTU], [MTU, 1350])


@pytest.mark.parametrize("size", [MTU, MTU + 1, 2**32])
def test_hint_that_contradicts_nothing_sends_no_probe(size):
    tunnel = Tunnel()

    assert not tunnel.hint(size)
    tunnel.run(10)

    assert not tunnel.sizes


def test_flood_of_false_hints_costs_one_round_in_each_pause():
    tunnel, dice = Tunnel(), random.Random(1)

    tunnel.run(60, lambda: tunnel.hint(dice.randrange(MTU)))

    assert tunnel.mtus == [MTU]
    assert len(tunnel.sizes) <= 2 * (60 / mtu_hint.PAUSE_S + 1)


@pytest.mark.parametrize("outage_s", [0.1, 0.35, 0.7, 2])
def test_false_hint_during_an_outage_lowers_nothing(outage_s):
    tunnel = Tunnel()
    tunnel.limit = 0

    tunnel.hint(1350)
    tunnel.run(outage_s)
    tunnel.limit = MTU
    tunnel.run(10)

    assert tunnel.mtus == [MTU]


def test_true_hint_is_tested_after_the_pause_of_a_false_one():
    tunnel = Tunnel()
    tunnel.hint(1300)
    tunnel.run(0.1)
    tunnel.limit = 1350

    tunnel.hint(1350)
    tunnel.run(mtu_hint.PAUSE_S + CHECK_TRIES * mtu_hint.ROUND_S + 0.1)

    assert tunnel.mtu == 1350


def test_second_narrower_link_changes_the_running_test():
    tunnel = Tunnel()
    tunnel.limit = 1300
    tunnel.hint(1400)
    tunnel.run(0.05)

    tunnel.hint(1300)
    tunnel.run(0.5)

    assert tunnel.mtus == [MTU, 1300]


@pytest.mark.parametrize("size", [-50, 1300, 1400])
def test_wrong_size_in_a_hint_ends_at_the_true_mtu(size):
    """Old routers name no MTU."""
    tunnel = Tunnel()
    tunnel.limit = 1350

    tunnel.hint(size)
    tunnel.run(23)

    assert tunnel.mtu == 1350
    assert min(tunnel.sizes) >= FLOOR


def test_path_below_the_floor_is_too_small_after_a_hint():
    tunnel = Tunnel()
    tunnel.limit = 1000

    tunnel.hint(1000)
    tunnel.run(25)

    assert tunnel.prober.verdicts()[B].too_small
    assert not tunnel.hint(1000)


@given(st.integers(0, 2**32), st.integers(FLOOR, MTU))
def test_flood_of_hints_does_not_keep_the_true_mtu_from_being_found(seed, limit):
    tunnel, dice = Tunnel(seed), random.Random(seed)
    tunnel.limit = limit

    tunnel.run(30, lambda: tunnel.hint(dice.randrange(FLOOR, MTU)))

    assert tunnel.mtu == limit


def sizes_after(rig, act):
    rig.run(3)
    rig.effects.clear()
    act()
    rig.run(1)
    sent = (each.probe for each in rig.sent(effects.SendProbe))
    return {(probe.peer, probe.size) for probe in sent if probe.size != SMALL_BYTES}


def test_error_about_an_address_starts_probes_of_its_peer():
    rig = Rig()

    sent = sizes_after(rig, lambda: rig.paths.hint_mtu(AT_C, 1400, rig.now))

    assert sent == {(C, MTU), (C, 1350)}


@pytest.mark.parametrize(("mode", "address"), [(Mode.OFF, OWN), (Mode.ON, AT_B)])
def test_error_about_no_plain_tunnel_is_ignored(mode, address):
    rig = Rig(mode)

    assert not sizes_after(rig, lambda: rig.paths.hint_mtu(address, 1300, rig.now))


def test_mtu_that_a_peer_publishes_for_this_node_is_a_hint():
    rig = Rig()

    sent = sizes_after(rig, lambda: rig.tell(reaches={B: Reach({SELF: 1350}), C: Reach({B: 1300})}))

    assert sent == {(B, MTU), (B, 1350)}


def error4(options=b""):
    header = bytes([0x45 + len(options) // 4]) + bytes(19) + options
    return header + struct.pack("!BBHHH16x", 3, 4, 0, 0, 1400) + AT_B.to_bytes() + bytes(8)


def error6(next_header=58):
    header = struct.pack("!B5xB33x", 0x60, next_header)
    return header + struct.pack("!BBHI24x", 2, 0, 0, 1400) + Prefix.parse("fd99::2").to_bytes()


@pytest.mark.parametrize(
    ("packet", "address"),
    [(error4(), "10.99.0.2"), (error4(bytes(40)), "10.99.0.2"), (error6(), "fd99::2")],
)
def test_parse_finds_mtu_and_quoted_destination(packet, address):
    assert parse(packet, is_own=True) == TooBig(Prefix.parse(address), 1400, is_own=True)


@pytest.mark.parametrize("packet", [b"", error4()[:47], error6()[:-1], error6(next_header=0)])
def test_parse_refuses_what_it_cannot_read(packet):
    assert parse(packet, is_own=False) is None
