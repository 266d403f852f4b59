"""Which peers get port probes, and what the kernel gets from their result."""

import pytest

from services.router.tests.played_paths import AT_B, AT_C, OVERLAY, OWN, B, C, Rig, encrypting
from services.router.tests.worlds import SELF, V4
from weave_model.prefix import Prefix
from weave_router.core import naming
from weave_router.core.encryption import Mode
from weave_router.core.paths.effects import ArrangeDevices, SendPortProbe
from weave_router.core.paths.port_trials import Datagram
from weave_router.core.planner import plan
from weave_router.core.planner.underlay_search import Place
from weave_router.core.state import FdbEntry, KernelState
from weave_router.core.trust import Consent
from weave_router.features.fast_path.core import flow_cache


def ports(rig):
    return [rig[peer].endpoint.port for peer in (B, C)]


def planned(rig):
    return plan.plan(rig.node.inputs(), KernelState())


def restarted(rig):
    """The last process has moved both peers."""
    ends = (B, AT_B), (C, AT_C)
    fdb = (FdbEntry("vxlan-6784", naming.tunnel_mac(p), at, port=6783) for p, at in ends)
    rig.paths.adopt(KernelState(fdb=frozenset(fdb)), (V4,))
    rig.run(5)


def test_only_a_silent_peer_moves_and_comes_back():
    rig = Rig()
    rig.open_ports = {6783}
    rig.cut(B)
    rig.until(lambda: ports(rig) == [6783, 6784])

    rig.silent.clear()
    rig.open_ports.add(6784)

    rig.until(lambda: ports(rig) == [6784, 6784])
    assert {(s.source, s.datagram.address) for s in rig.sent(SendPortProbe)} == {(OWN, AT_B)}


def test_router_answers_and_asks_nothing_while_all_is_well():
    rig, question = Rig(), Datagram(AT_B, 6784, b"8 bytes!")
    rig.run(10)

    rig.paths.port_probe_received(question, rig.now)
    rig.run(10)

    assert rig.sent(SendPortProbe) == [SendPortProbe(question._replace(is_answer=True), OWN)]


@pytest.mark.parametrize("port", [6785, 6783])
def test_device_is_read_soon_if_wireguard_may_follow_a_probing_peer(port):
    rig = Rig(Mode.ON)
    rig.wireguard.places[B] = Place(AT_B.to_bytes(), port)
    rig.run(3)
    rig.effects.clear()

    rig.paths.port_probe_received(Datagram(AT_B, 6783, b"8 bytes!"), rig.now)
    rig.run(2)

    assert bool(rig.sent(ArrangeDevices)) is (port == 6785)


def test_restart_keeps_the_port():
    rig = Rig()

    restarted(rig)

    assert ports(rig) == [6783, 6783]
    assert {(each.remote, each.port) for each in planned(rig).fdb} == {(AT_B, 6783), (AT_C, 6783)}
    assert not flow_cache.wanted(rig.node.inputs(), ()).peers


def test_wireguard_avoids_the_blocked_port_and_returns_to_it():
    rig, usual = Rig(Mode.ON), Place(AT_B.to_bytes(), 6785)
    rig.wireguard.places[B], rig.open_ports = usual, {6783}
    rig.cut(B)
    rig.until(lambda: rig.wireguard.tunnels["weave-wg"][B].blocked == usual)

    rig.wireguard.places[B] = usual._replace(port=6783)
    rig.open_ports.add(6785)

    rig.until(lambda: rig[B].reopened)
    assert planned(rig).sets["reopened4"] == {AT_B}
    assert rig.wireguard.tunnels["weave-wg"][B].blocked is None


def test_fdb_has_no_fallback_port_for_an_encrypted_or_a_trusted_peer():
    """A node that is `on` takes no VXLAN there."""
    subnets = (Prefix.parse("10.99.0.0/24"),)
    rig = Rig(Mode.ON, subnets=subnets)
    rig.tell(endpoints={B: encrypting(B, consent=Consent(subnets, SELF)), C: encrypting(C)})

    restarted(rig)

    assert {(e.remote, e.port) for e in planned(rig).fdb} == {(AT_B, 0), (OVERLAY[C], 0)}
    assert rig[B].endpoint.port == 6784


def test_port_stays_open_to_a_peer_while_its_document_is_missing():
    rig = Rig()
    rig.run(1)

    rig.tell(endpoints={})
    rig.run(1)

    assert planned(rig).sets["spare4"] == {AT_B, AT_C}
