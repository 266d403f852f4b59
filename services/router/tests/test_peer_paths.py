"""From probes and documents to routes and their health."""

from dataclasses import replace

import pytest

from services.router.tests.played_paths import AT_B, OVERLAY, B, C, Rig, encrypting
from services.router.tests.router_world import SECRET
from services.router.tests.worlds import SELF, V4
from weave.gossip.v1 import gossip_pb2
from weave.router.v1 import documents_pb2
from weave.router.v1 import router_pb2 as pb
from weave_model.prefix import Prefix
from weave_router.core import naming
from weave_router.core.chosen_mode import Choice
from weave_router.core.encryption import Mode, Offer
from weave_router.core.paths import prober
from weave_router.core.paths.effects import Replan, SendProbe
from weave_router.core.paths.liveness import State
from weave_router.core.paths.path_choice import Reach
from weave_router.core.paths.probes import ProbeKind
from weave_router.core.planner.inputs import Endpoint
from weave_router.core.planner.peer_path import Cause, Path, PathKind, PathState, Transport
from weave_router.core.state import FdbEntry, KernelState, Link, LinkKind
from weave_router.core.trust import Consent, Trust
from weave_router.core.unencrypted import Reason
from weave_router.node.codec import read_peer
from weave_router.reconcile.path_report import PATIENCE_S
from weave_router.service.servicer import write_path

RELAYED, DIRECT = Path(PathKind.RELAY, via=B), Path(PathKind.DIRECT, link="eth0")
NEAR = {B: Endpoint((OVERLAY[B],), 1450, is_direct=True), C: Endpoint((OVERLAY[C],), 1450)}
SUBNETS = (Prefix.parse("10.99.0.0/24"),)


def relayed(*args, **options):
    """Only B reaches C."""
    rig = Rig(*args, **options)
    rig.cut(C)
    rig.tell(reaches={B: Reach()}, nicknames={B: "n2", C: "n3"})
    rig.until(lambda: rig[C].route == RELAYED)
    return rig


def test_reach_is_empty_when_all_tunnels_answer():
    rig = Rig()
    assert rig.paths.reach(rig.now) is None

    rig.until(lambda: all(v.mtu == 1450 for v in rig.paths.verdicts.values()))

    assert rig.paths.reach(rig.now) == Reach()
    assert rig[B].route == rig[C].route == Path()
    assert {(t.address, t.ceiling) for t in rig.targets(ProbeKind.TUNNEL)} == {
        (naming.tunnel_link_local(peer), 1450) for peer in (B, C)
    }
    assert not rig.targets(ProbeKind.DIRECT)


def test_log_tells_when_a_path_without_a_relay_breaks_and_recovers(caplog):
    caplog.set_level("INFO")
    rig = Rig()
    rig.tell(nicknames={C: "n3"})
    rig.run(5)

    rig.cut(C)
    rig.until(lambda: rig[C].health.state is PathState.FAILED)
    rig.silent.clear()
    rig.until(lambda: rig[C].health.state is PathState.ESTABLISHED)

    assert [line for line in caplog.messages if "tunnel" in line] == [
        f"->[{C}(n3)]: no answer through the tunnel",
        f"->[{C}(n3)]: the tunnel answers again",
    ]


def test_reach_keeps_a_silent_peer_while_gossip_restarts():
    rig = relayed()

    rig.tell(present=frozenset())
    rig.run(20)
    assert rig.paths.reach(rig.now) == Reach({C: 0})

    rig.run(20)
    assert rig.paths.reach(rig.now) == Reach()


def test_relay_is_used_until_the_tunnel_answers(caplog):
    caplog.set_level("INFO")
    rig = relayed()
    assert f"->[{C}(n3)]: using relay via {B}(n2)" in caplog.messages

    rig.silent.clear()

    rig.until(lambda: rig[C].route == Path())
    assert rig.report.changes == 2


def test_path_is_direct_if_a_peer_on_the_link_allows_it():
    rig = Rig()
    rig.tell(endpoints=NEAR)

    rig.run(10)

    assert (rig[B].route, rig[C].route) == (DIRECT, Path())
    assert {t.address for t in rig.targets(ProbeKind.DIRECT)} == {OVERLAY[B]}
    assert not rig.targets(ProbeKind.POD)


@pytest.mark.parametrize("kind", [ProbeKind.DIRECT_UDP, ProbeKind.DIRECT_TCP])
def test_path_is_direct_only_while_each_protocol_passes(kind):
    rig = Rig()
    rig.silent.add((kind, B))
    rig.tell(endpoints=NEAR)
    rig.until(lambda: rig[B].route == DIRECT or rig.now > 20)
    assert rig[B].route == Path()

    rig.silent.clear()
    rig.until(lambda: rig[B].route == DIRECT)

    rig.silent.add((kind, B))
    rig.until(lambda: rig[B].route == Path(), 10)


def test_path_that_answers_only_pings_is_used_if_there_is_no_other():
    rig = Rig()
    rig.cut(B)
    rig.silent.add((ProbeKind.DIRECT_TCP, B))
    rig.tell(endpoints=NEAR)
    rig.until(lambda: rig[B].route == DIRECT)

    rig.tell(reaches={C: Reach()})

    rig.until(lambda: rig[B].route == Path(PathKind.RELAY, via=C))


def test_direct_path_is_established_and_measured_while_the_tunnel_is_blocked():
    rig = Rig()
    rig.cut(B)
    rig.tell(endpoints=NEAR)

    rig.until(lambda: rig.paths.verdicts[B].state is State.DOWN)

    assert (rig[B].health.state, rig[B].health.error) == (PathState.ESTABLISHED, "")
    assert rig.paths.quality(B).rtt_s > 0


def status(rig, peer):
    found = write_path(rig.node, peer, rig[peer])
    return found.state, found.cause, found.last_error


def test_mode_of_a_peer_without_a_document_is_unknown():
    rig = Rig()
    rig.tell(endpoints={B: NEAR[B]})
    rig.run(1)

    modes = [write_path(rig.node, peer, rig[peer]).peer_encryption for peer in (B, C)]

    assert modes == [documents_pb2.ENCRYPTION_OFF, documents_pb2.ENCRYPTION_UNSPECIFIED]


def test_path_fails_while_a_chain_of_this_host_refuses_its_packets():
    rig, works = Rig(), (pb.PATH_STATE_ESTABLISHED, pb.PATH_CAUSE_UNSPECIFIED, "")
    refused = pb.PATH_STATE_FAILED, pb.PATH_CAUSE_REFUSED_HERE, "refused here by inet fw forward"
    rig.run(1)
    replans = len(rig.sent(Replan))

    rig.node.data_path.bar([B], {B: "inet fw forward"})
    rig.run(0.1)
    assert (status(rig, B), status(rig, C)) == (refused, works)

    rig.node.data_path.bar([B], {})
    rig.node.data_path.block("inet fw forward")
    rig.run(0.1)
    assert (status(rig, B), status(rig, C)) == (refused, refused)

    rig.node.data_path.block("")
    rig.run(0.1)
    assert (status(rig, B), status(rig, C)) == (works, works)
    assert len(rig.sent(Replan)) == replans


def test_silent_path_is_unknown_while_a_chain_of_this_host_refuses_the_probes():
    rig = Rig()
    rig.cut(B)
    rig.cut(C)
    rig.until(lambda: rig[B].health.cause is Cause.NO_ANSWER)

    rig.node.data_path.stop_probes("inet fw output")
    rig.run(0.1)

    text = "probes are refused by inet fw output"
    assert status(rig, B) == (pb.PATH_STATE_UNKNOWN, pb.PATH_CAUSE_PROBES_REFUSED, text)


def test_each_cause_has_a_code():
    assert [f"PATH_CAUSE_{cause.name}" for cause in Cause] == pb.PathCause.keys()[1:]


def test_snapshot_stays_as_it_was_when_a_path_fails():
    rig = Rig()
    rig.run(1)
    before = rig.paths.snapshot()

    rig.cut(B)
    rig.until(lambda: rig.paths.snapshot().verdicts[B].state is State.DOWN)

    assert before.verdicts[B].state is State.UP
    assert before.wanted.paths[B].health.cause is None


def test_mtu_of_a_peer_below_the_minimum_is_ignored():
    rig = Rig()
    rig.tell(endpoints={B: Endpoint((), 100), C: Endpoint((), 1400)})

    rig.run(5)

    assert {t.ceiling for t in rig.targets(ProbeKind.TUNNEL)} == {576, 1400}


def test_path_stays_when_only_packets_of_pods_are_answered(caplog):
    caplog.set_level("INFO")
    rig = Rig()
    rig.silent.add((ProbeKind.TUNNEL, C))
    rig.tell(endpoints=NEAR, reaches={B: Reach()})

    rig.run(20)

    assert (rig[C].route, rig[C].health.state) == (Path(), PathState.ESTABLISHED)
    (target,) = rig.targets(ProbeKind.POD)
    assert (target.address, target.beyond) == (OVERLAY[C], Prefix.parse("10.44.0.0"))
    assert "no answer through the tunnel" not in caplog.text

    rig.cut(C)
    rig.until(lambda: rig[C].route == RELAYED)


def test_loss_of_a_gateway_is_seen_soon_when_only_packets_of_pods_are_answered(monkeypatch):
    """At this rate, two peers have the intervals of 500."""
    monkeypatch.setattr(prober, "RATE", prober.RATE / 250)
    rig = Rig()
    rig.silent |= {(ProbeKind.TUNNEL, B), (ProbeKind.TUNNEL, C)}
    rig.tell(endpoints=NEAR, watched=frozenset({C}))
    rig.run(120)
    passed = len(rig.sent(SendProbe))
    rig.until(lambda: (ProbeKind.POD, C) in probed(rig.sent(SendProbe)[passed:]))

    rig.cut(C)

    rig.until(lambda: rig[C].health.state is PathState.FAILED, 15)


def probed(sent):
    return {(each.kind, each.probe.peer) for each in sent}


@pytest.mark.parametrize("told", [{}, {B: encrypting(B, sends_clear=True)}])
def test_strict_node_uses_no_relay_that_may_send_plaintext(told):
    rig = relayed(Mode.ON)

    rig.tell(endpoints=told)

    rig.until(lambda: rig[C].kind is PathKind.VXLAN, 1)


def test_no_relay_forms_a_trusted_pair_with_the_far_end():
    rig = relayed(Mode.ON)
    b, c = (encrypting(one, consent=Consent(packed=other)) for one, other in ((B, C), (C, B)))

    rig.tell(endpoints={B: b, C: encrypting(C)})
    rig.run(1)
    assert rig[C].route == RELAYED

    rig.tell(endpoints={B: b, C: c})
    rig.until(lambda: rig[C].kind is PathKind.VXLAN, 1)


@pytest.mark.parametrize(("accepted", "route"), [(b"", RELAYED), (SELF, Path())])
def test_no_relay_forms_a_trusted_pair_with_this_node(accepted, route):
    """A node behind NAT is never accepted, and needs its relay."""
    rig = Rig(Mode.ON, subnets=SUBNETS)
    told = {B: encrypting(B, consent=Consent(SUBNETS, accepted)), C: encrypting(C)}
    rig.tell(reaches={B: Reach()}, endpoints=told)
    rig.until(lambda: rig[B].accepts_plaintext)

    rig.cut(C)
    rig.run(20)

    assert rig[C].route == route


def test_relay_stays_encrypted():
    rig = relayed(Mode.ON, subnets=SUBNETS)

    rig.tell(endpoints={B: encrypting(B, consent=Consent(SUBNETS, SELF))})
    rig.run(20)

    assert (rig[B].trust, rig[B].transport) == (Trust.RELAY, Transport.WIREGUARD)
    assert not rig[B].accepts_plaintext


def test_paths_are_established_only_after_an_encrypted_probe():
    rig = relayed(Mode.PERMISSIVE)
    rig.tell(endpoints={B: encrypting(B, Mode.OFF)})
    rig.run(5)

    rig.tell(endpoints={B: encrypting(B)})
    rig.until(lambda: rig[B].health.is_encrypted)

    assert rig[B].health.state is rig[C].health.state is PathState.PENDING
    rig.until(lambda: rig[B].health.state is rig[C].health.state is PathState.ESTABLISHED, 3)


def test_reason_of_a_relayed_peer_names_the_unencrypted_half():
    rig = relayed(Mode.PERMISSIVE)

    rig.tell(endpoints={B: encrypting(B, sends_clear=True)})
    rig.until(lambda: rig[C].health.not_encrypted is Reason.RELAY)

    rig.wireguard.answering.clear()
    rig.until(lambda: rig[C].health.not_encrypted is Reason.NO_RELAY)


def test_lasting_reason_is_a_problem_and_is_logged_once(caplog):
    caplog.set_level("INFO")
    rig = Rig(Mode.ON)
    rig.wireguard.answering.remove(B)

    rig.run(PATIENCE_S - 1)
    assert not list(rig.node.problems)

    rig.run(5)
    (problem,) = rig.node.problems
    assert problem.text.startswith(f"no encrypted packets pass to {B}")
    assert "open UDP 6785" in problem.text
    assert caplog.text.count("no encrypted packets: the peer does not answer") == 1

    # On the way to `off`, peers stop encrypting one by one.
    rig.paths.choose_mode(Mode.OFF, 1)
    rig.until(lambda: not list(rig.node.problems), 1)


def test_strict_peer_without_a_key_gets_no_plaintext():
    rig = Rig(Mode.PERMISSIVE)
    rig.tell(endpoints={B: Endpoint((OVERLAY[B],), 1390, offer=Offer(Mode.ON))})

    rig.run(5)

    assert rig[B].transport is Transport.BLOCKED


def test_relayed_peer_without_a_session_does_not_keep_the_node_from_on():
    rig = Rig(Mode.PERMISSIVE)
    rig.wireguard.answering.remove(C)
    rig.cut(C)
    rig.tell(reaches={B: Reach()})

    rig.until(lambda: rig[C].route == RELAYED)
    rig.paths.choose_mode(Mode.ON, 1)

    rig.until(lambda: rig.paths.own.mode is Mode.ON)


def test_choice_is_published_together_with_the_mode_that_follows_from_it():
    """`off` with the latest choice would bring plaintext back."""
    rig = Rig()
    rig.node.settings = replace(rig.node.settings, direct=False)
    rig.tell(secrets=(SECRET,))
    rig.run(1)

    rig.paths.choose_mode(Mode.PERMISSIVE, 1)
    assert rig.node.endpoint().choice is None

    rig.until(lambda: rig.node.endpoint().choice)
    assert rig.node.endpoint().offer.mode is Mode.PERMISSIVE


def restart(rig, vtep):
    """The last process left a device, and this VTEP for B."""
    link = Link("weave-wg", LinkKind.WIREGUARD, b"", 1440)
    entry = FdbEntry("vxlan-6784", naming.tunnel_mac(B), vtep)
    rig.paths.wireguard_found(0, is_there=True)
    rig.paths.adopt(KernelState(links=frozenset({link}), fdb=frozenset({entry})), (V4,))


def test_restart_without_store_and_documents_brings_no_plaintext():
    """The option says `off`, and a command had turned the cluster on."""
    rig = Rig()
    rig.tell(secrets=(SECRET,))
    restart(rig, OVERLAY[B])

    rig.run(5)

    assert rig[B].transport is rig[C].transport is Transport.BLOCKED


def test_restarted_node_does_not_become_on_while_its_fdb_has_plaintext():
    rig = Rig(Mode.PERMISSIVE)
    rig.wireguard.answering.clear()
    rig.tell(
        endpoints={
            p: replace(e, choice=Choice(1, Mode.ON)) for p, e in rig.node.mesh.endpoints.items()
        }
    )
    restart(rig, AT_B)

    rig.run(5)

    assert rig.paths.own.mode is Mode.PERMISSIVE


@pytest.mark.parametrize("has_nat", [False, True])
@pytest.mark.parametrize("is_present", [False, True])
def test_external_ip_is_tried_only_for_a_present_peer_of_a_cluster_with_nat(has_nat, is_present):
    """Traffic to it may be billed. This node has no link to C."""
    b = gossip_pb2.Peer(
        name=str(B), underlay_addresses=["10.99.0.2"], external_addresses=["203.0.113.2"]
    )
    c = gossip_pb2.Peer(
        name=str(C), underlay_addresses=["10.99.0.3"], external_addresses=["203.0.113.3"]
    )
    b.link_address = "203.0.113.2" if has_nat else "10.99.0.2"
    rig = Rig(Mode.ON)
    rig.tell(peers=(read_peer(b), read_peer(c)), present=frozenset({B, C} if is_present else {B}))

    rig.run(1)

    assert bool(rig.wireguard.tunnels["weave-wg"][C].outside) is (has_nat and is_present)


@pytest.mark.parametrize(("holder", "claimant"), [(B, C), (C, B)])
def test_peer_keeps_its_address_when_another_one_that_answers_claims_it(holder, claimant):
    """WireGuard follows the claimant to its true address, so its probes may never fail."""
    rig = Rig()
    rig.run(5)
    held = rig[holder].underlay

    rig.tell(peers=tuple(replace(peer, underlay=held) for peer in rig.node.mesh.peers))
    rig.run(5)

    assert rig[holder].transport is Transport.VXLAN
    assert rig[claimant].transport is Transport.BLOCKED
