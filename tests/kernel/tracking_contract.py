"""The contract of each kernel for tracked connections: which ones a call removes."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.kernel.rig import Rig, inputs
from weave_model.host_ports import Forward
from weave_model.prefix import Prefix
from weave_router.core.planner import sets
from weave_router.core.rules.census import Holder, Pods, Stage
from weave_router.core.rules.connections import Connection


def connection(source: str, destination: str, *, reply: tuple[str, str]) -> Connection:
    """A connection. `reply` has the source and destination of its answers."""
    return Connection(*(Prefix.parse(text) for text in (source, destination, *reply)))


OUTSIDE = connection("10.32.0.2", "192.0.2.1", reply=("192.0.2.1", "10.99.0.1"))


TO_POD = connection("10.32.0.1", "10.32.0.2", reply=("10.32.0.2", "10.32.0.1"))


TO_SERVICE = connection("10.99.0.7", "10.96.0.1", reply=("10.32.0.2", "10.99.0.7"))


BEHIND_US = connection("192.0.2.9", "10.99.0.1", reply=("10.99.0.1", "10.32.0.2"))


OUTSIDE_6 = connection("fd00:32::2", "2001:db8::1", reply=("2001:db8::1", "fd99::1"))


TO_SERVICE_6 = connection("fd99::7", "fd00:96::1", reply=("fd00:32::2", "fd99::7"))


# The addresses of these connections resemble the wanted ones, as text or in part.
NEIGHBOURS = (
    connection("10.32.0.3", "192.0.2.1", reply=("192.0.2.1", "10.99.0.9")),
    connection("10.32.0.20", "32.0.2.10", reply=("32.0.2.10", "10.32.0.20")),
    connection("fd00:32::22", "2001:db8::1", reply=("2001:db8::1", "fd99::9")),
    # This address contains all bytes of the wanted one, at another position.
    connection("fd00:a20:2::1", "2001:db8::2", reply=("2001:db8::2", "fd00:a20:2::1")),
)


@pytest.mark.parametrize(
    ("address", "gone"),
    [
        ("10.32.0.2", [OUTSIDE, TO_POD, TO_SERVICE, BEHIND_US]),
        ("fd00:32::2", [OUTSIDE_6, TO_SERVICE_6]),
    ],
)
def test_remove_connections_finds_an_address_in_every_position(
    rig: Rig, address: str, gone: list[Connection]
) -> None:
    for each in (*gone, *NEIGHBOURS):
        rig.track(each)

    removed = rig.do(lambda: rig.kernel.tracking.remove({Prefix.parse(address)}))

    assert removed == len(gone)
    assert rig.tracked() == set(NEIGHBOURS)


def test_remove_connections_accepts_many_addresses(rig: Rig) -> None:
    """These are more connections than the kernel reports in one datagram."""
    peer = Prefix.parse("192.0.2.1")
    addresses = {Prefix.parse(f"10.33.0.{number}") for number in range(256)}
    for address in addresses:
        rig.track(Connection(address, peer, peer, address))
    rig.track(OUTSIDE)

    removed = rig.do(lambda: rig.kernel.tracking.remove(addresses))

    assert removed == 256
    assert rig.tracked() == {OUTSIDE}


def test_remove_connections_succeeds_for_an_address_without_connections(rig: Rig) -> None:
    rig.track(OUTSIDE)

    for _ in range(2):
        assert rig.do(lambda: rig.kernel.tracking.remove({Prefix.parse("10.32.0.9")})) == 0

    assert rig.tracked() == {OUTSIDE}


def led(source: str, service: str, *, to: str, port: int, reply_to: str) -> Connection:
    """A connection of a pod to a Service."""
    ends = map(Prefix.parse, (source, service, to, reply_to))
    return Connection(*ends, protocol=17, reply_source_port=port)


def test_remove_misled_keeps_flows_that_reach_their_pod(rig: Rig) -> None:
    def flow(client: str, asked: str, to: str) -> Connection:
        return replace(led(client, asked, to=to, port=53, reply_to=client), destination_port=5000)

    rig.reconcile(inputs())
    us, port = "169.254.1.1", Forward("udp", "0.0.0.0", 5000, "10.32.0.2", 53)
    right, elsewhere = flow("192.0.2.1", us, "10.32.0.2"), flow("192.0.2.2", "10.99.0.2", us)
    flows = {right, elsewhere, flow("192.0.2.3", us, us), flow("192.0.2.4", us, "10.32.0.9")}
    for each in flows:
        rig.track(each)

    rig.do(lambda: rig.kernel.tracking.remove_misled([port], []))
    assert rig.tracked() & flows == {right, elsewhere}
    rig.do(lambda: rig.kernel.tracking.remove_misled([], [port]))
    assert rig.tracked() & flows == {elsewhere}


def test_remove_forbidden_connections_keeps_allowed_connections(rig: Rig) -> None:
    us, peer, outside, service = "10.99.0.1", "10.99.0.2", "192.0.2.7", "10.96.0.1"
    gone = {
        led("10.32.0.3", service, to="10.99.0.2", port=6783, reply_to=us),
        led("10.32.0.4", service, to="10.99.0.2", port=6784, reply_to=us),
        led("10.32.0.5", service, to="10.99.0.2", port=6785, reply_to="10.32.0.5"),
        led("fd00:32::3", "fd00:96::1", to="fd99::2", port=6784, reply_to="fd99::1"),
        led("10.32.0.12", peer, to=peer, port=6785, reply_to=us),
    }
    stay = {
        # To other ports.
        led("10.32.0.7", service, to="10.99.0.2", port=6782, reply_to=us),
        led("10.32.0.8", service, to="10.99.0.2", port=6787, reply_to=us),
        # To a pod, and to an outside host.
        led("10.32.0.9", service, to="10.40.0.7", port=6784, reply_to=us),
        led("10.32.0.10", outside, to=outside, port=6784, reply_to=us),
        # From a node itself, and from a container of another network on this node.
        led("10.99.0.9", peer, to=peer, port=6783, reply_to="10.99.0.9"),
        led("172.17.0.2", "192.0.2.8", to="192.0.2.8", port=6784, reply_to=us),
        led("172.17.0.3", service, to="192.0.2.8", port=6783, reply_to=us),
    }
    for each in gone | stay:
        rig.track(each)

    universes = [Prefix.parse("10.32.0.0/12"), Prefix.parse("fd00:32::/48")]
    peers = [Prefix.parse(peer), Prefix.parse("fd99::2")]
    removed = rig.do(lambda: rig.kernel.tracking.remove_forbidden(universes, peers))

    assert removed == len(gone)
    assert rig.tracked() == stay


def test_remove_unmasqueraded_connections_keeps_masqueraded_connections(rig: Rig) -> None:
    rig.reconcile(inputs())
    gone = {
        # From pods of this node to the outside.
        connection("10.32.0.3", "192.0.2.7", reply=("192.0.2.7", "10.32.0.3")),
        connection("fd00:32::3", "2001:db8::7", reply=("2001:db8::7", "fd00:32::3")),
        connection("10.32.0.4", "10.96.0.1", reply=("192.0.2.7", "10.32.0.4")),
        # From outside into a tunnel.
        connection("192.0.2.9", "10.99.0.1", reply=("10.40.0.7", "192.0.2.9")),
    }
    stay = {
        connection("10.32.0.5", "192.0.2.7", reply=("192.0.2.7", "10.99.0.1")),
        connection("fd00:32::5", "2001:db8::7", reply=("2001:db8::7", "fd99::1")),
        # Between pods, from outside to a pod of this node, and to the node itself.
        connection("10.32.0.3", "10.40.0.7", reply=("10.40.0.7", "10.32.0.3")),
        connection("192.0.2.8", "10.99.0.1", reply=("10.32.0.3", "192.0.2.8")),
        connection("10.32.0.3", "169.254.1.1", reply=("169.254.1.1", "10.32.0.3")),
        # From the node itself.
        connection("10.99.0.1", "192.0.2.10", reply=("192.0.2.10", "10.99.0.1")),
    }
    for each in gone | stay:
        rig.track(each)

    removed = rig.do(lambda: rig.kernel.tracking.remove_unmasqueraded(sets.masquerade(inputs())))

    assert removed == len(gone)
    # The node may have sent packets of its own in the meantime.
    assert stay <= rig.tracked()
    assert not gone & rig.tracked()


def test_remove_excess_removes_only_entries_of_the_holder_and_stage(rig: Rig) -> None:
    rig.reconcile(inputs())
    greedy, modest = (Prefix.parse(text).to_bytes() for text in ("10.32.0.3", "fd00:32::3"))
    pods = Pods(frozenset({greedy}), (Prefix.parse("10.32.0.0/12"), Prefix.parse("fd00:32::/32")))
    for number in range(1, 9):
        for source, far in (("10.32.0.3", f"192.0.2.{number}"), ("fd00:32::3", f"fd01::{number}")):
            rig.track(connection(source, far, reply=(far, source)))
    # A client reaches the pod through a Service.
    rig.track(connection("192.0.2.99", "10.96.0.1", reply=("10.32.0.3", "192.0.2.99")))
    holders = Holder(greedy, True), Holder(modest, True), Holder(greedy, False)
    shares = [(holder, Stage.UNANSWERED) for holder in holders]

    def counts() -> list[int]:
        census = rig.do(lambda: rig.kernel.tracking.census(pods))
        return [census[share] for share in shares]

    assert counts() == [8, 8, 1]
    excess = {shares[0]: 5, shares[1]: 2, (holders[2], Stage.LIVE): 1}

    assert rig.do(lambda: rig.kernel.tracking.remove_excess(pods, excess)) == {Stage.UNANSWERED: 7}

    assert counts() == [3, 6, 1]
