"""Each path carries the same traffic, in both families.

`make test-debian-sites` runs the encrypted paths with the WireGuard of the kernel.
"""

from contextlib import contextmanager, nullcontext

import pytest

from tests.debian_kernel.underlay import TUNNEL_PORTS, captured, firewall
from tests.lab.encryption.encrypted_lab import PATIENCE_S, wire
from tests.lab.fast_path.test_fast_path import ON as FAST_PATH
from tests.lab.sites.sites import (
    ENCRYPTED,
    TWO_BRANCHES,
    TWO_HOMES,
    lab_with_sites,
    path_to,
    status_of,
)
from tests.lab.sites.traffic import TEXT, traffic
from tests.waiting import wait_until
from weave.router.v1 import router_pb2 as pb
from weave_lab.command import SLOWNESS

pytestmark = [pytest.mark.lab, pytest.mark.timeout(2 * PATIENCE_S)]

BETWEEN = "iifname { n2, n3 } oifname { n2, n3 }"
# The UDP of the servers passes.
ALL_TUNNELS = "udp dport 6783-6786"
USUAL_PORTS, NO_UDP = f"{BETWEEN} {TUNNEL_PORTS}", f"{BETWEEN} {ALL_TUNNELS}"


@contextmanager
def running(name, sites, variables):
    with lab_with_sites(name, sites, variables=variables) as lab, traffic(lab, sites) as made:
        yield made


def check(made, transport, port=0, *, blocked="", names=("n2", "n3")):
    """Waits until both nodes have this path, and sends all traffic over it."""
    one, other = map(made.lab.node, names)

    def paths():
        found = path_to(one, other), path_to(other, one)
        return {(each.state, each.transport, port and each.udp_port) for each in found}

    with firewall(wire(made.lab), blocked) if blocked else nullcontext():
        wanted = {(pb.PATH_STATE_ESTABLISHED, transport, port)}
        wait_until(lambda: paths() == wanted, 90 * SLOWNESS, state=paths)
        lost = []

        def passes():
            lost[:] = made.lost(*names, timeout_s=2 * SLOWNESS)
            return not lost

        wait_until(passes, 30 * SLOWNESS, state=lambda: "\n".join(lost))
        assert paths() == wanted


class TestPlain:
    @pytest.fixture(scope="class")
    @staticmethod
    def made():
        with running("t-plain", (), {}) as made:
            yield made

    def test_vxlan(self, made):
        check(made, pb.TRANSPORT_VXLAN, 6784)

    def test_fallback_port(self, made):
        check(made, pb.TRANSPORT_VXLAN, 6783, blocked=USUAL_PORTS)

    def test_relay(self, made):
        check(made, pb.TRANSPORT_RELAY, blocked=NO_UDP)


def test_direct():
    with running("t-no-tunnel", (), {"WEAVE_DIRECT": "true"}) as made:
        check(made, pb.TRANSPORT_DIRECT)


@pytest.mark.parametrize("variables", [{}, FAST_PATH], ids=["normal path", "fast path"])
def test_relay_between_branches_without_encryption(variables):
    with running("t-branches", TWO_BRANCHES, variables) as made:
        if variables:
            wait_until(lambda: not any(status_of(n).fast_path.reason for n in made.lab.nodes()))
        check(made, pb.TRANSPORT_RELAY)


class TestEncrypted:
    @pytest.fixture(scope="class")
    @staticmethod
    def made():
        with running("t-flat", (), ENCRYPTED) as made:
            yield made

    def test_wireguard(self, made):
        check(made, pb.TRANSPORT_WIREGUARD, 6785)

    def test_fallback_port(self, made):
        check(made, pb.TRANSPORT_WIREGUARD, 6783, blocked=USUAL_PORTS)

    def test_relay(self, made):
        check(made, pb.TRANSPORT_RELAY, blocked=NO_UDP)

    def test_tcp(self, made):
        check(made, pb.TRANSPORT_TCP, blocked=ALL_TUNNELS)


class TestEncryptedBehindNat:
    @pytest.fixture(scope="class")
    @staticmethod
    def made():
        with running("t-homes", TWO_HOMES, ENCRYPTED) as made:
            yield made

    def test_wireguard(self, made):
        check(made, pb.TRANSPORT_WIREGUARD, names=("n1", "n2"))

    def test_relay(self, made):
        check(made, pb.TRANSPORT_RELAY)

        with captured(wire(made.lab)) as frames:
            assert made.lost("n2", "n3", timeout_s=2 * SLOWNESS) == []

        assert len(frames) > 1000
        assert not [frame for frame in frames if TEXT in frame]

    def test_tcp(self, made):
        check(made, pb.TRANSPORT_TCP, blocked=ALL_TUNNELS, names=("n1", "n2"))
