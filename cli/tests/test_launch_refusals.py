"""`weave launch` and `weave status` name the hosts that do not fit this one."""

import pytest

from weave.gossip.v1 import gossip_pb2
from weave.router.v1 import documents_pb2
from weave_cli.console.failure import Failure
from weave_cli.launch import checks, command, refusals
from weave_client import Node
from weave_client.testing.answers import N2

OTHER_RANGE = "Incompatible IP allocation ranges (received: 10.2.0.0/16, ours: 10.32.0.0/12)"


@pytest.fixture
def gossip(node):
    """Its answer, with one reachable peer and no dial under way."""
    status = node.answers["gossip", "GetStatus"]
    del status.connections[:]
    node.answers["gossip", "WatchPeers"] = [gossip_pb2.WatchPeersResponse(synced={})]
    return status


def report(node, **variables):
    with Node(node.run_dir) as client:
        refusals.report(client, variables)


def failed(gossip, error, **fields):
    state = gossip_pb2.CONNECTION_STATE_FAILED
    gossip.connections.add(address="10.99.0.9:6783", state=state, last_error=error, **fields)


def test_launch_fails_if_no_host_accepts_it(node, gossip):
    gossip.peers[1].reachable = False
    failed(gossip, "wrong secret", outbound=True, settings_differ=True)

    with pytest.raises(Failure, match=r"(?s)has not joined.*10\.99\.0\.9:6783: wrong secret"):
        report(node)


@pytest.mark.parametrize("is_outbound", [True, False])
def test_launch_only_warns_if_the_fault_may_be_of_the_other_host(node, gossip, capsys, is_outbound):
    gossip.peers[1].reachable = is_outbound
    failed(gossip, "wrong secret", outbound=is_outbound, settings_differ=True)

    report(node)

    assert capsys.readouterr().err == "WARNING: no link to 10.99.0.9:6783: wrong secret\n"


def test_peer_that_is_not_launched_is_no_refusal(node, gossip, capsys):
    gossip.peers[1].reachable = False
    failed(gossip, "connection refused", outbound=True)

    report(node)

    assert capsys.readouterr().err == ""
    assert [rpc for _, rpc, _ in node.requests].count("GetStatus") == 3


def test_launch_names_another_mode_of_encryption(node, gossip):
    router = node.answers["router", "GetStatus"]
    router.chosen_encryption = documents_pb2.ENCRYPTION_OFF
    next(p for p in router.paths if p.peer == N2).peer_encryption = documents_pb2.ENCRYPTION_ON

    with pytest.raises(Failure, match=r"`off` here, but `on` on .*\(n2\)"):
        report(node)


def test_launch_names_a_peer_with_only_the_other_family(node, gossip):
    peer = gossip_pb2.Peer(name=N2, reachable=True, universes=["fd00:32::/64"])
    node.answers["gossip", "WatchPeers"].insert(0, gossip_pb2.WatchPeersResponse(peer=peer))

    with pytest.raises(Failure, match="another address range: fd00:32::/64"):
        report(node)


def test_launch_names_a_range_that_ipam_does_not_use(node, gossip):
    node.answers["ipam", "GetStatus"].reason = "pods have addresses outside"

    with pytest.raises(Failure, match="not with this range: pods have"):
        report(node, IPALLOC_RANGE="10.32.0.0/16")


def test_range_of_a_linked_peer_is_the_first_problem(node, gossip, weave):
    gossip.quarantined.add(topic="ring", writer=N2, key="4", reason=OTHER_RANGE)
    node.answers["router", "GetStatus"].problems.add(text="open UDP 6785 and 6786")

    assert OTHER_RANGE in weave("status", "connections").out.splitlines()[0]
    with pytest.raises(Failure, match="another address range"):
        report(node)


def test_launch_is_refused_before_any_change_while_older_services_run(node, gossip, monkeypatch):
    gossip.version = "0.3.0"
    monkeypatch.setattr(checks, "RUN_DIR", node.run_dir)
    monkeypatch.setattr(checks, "installation", lambda _: None)
    monkeypatch.setattr(checks, "no_other_owner", lambda **_: None)
    monkeypatch.setattr(command.os, "umask", lambda _: None)
    monkeypatch.setattr(command.lock, "take", lambda: None)
    monkeypatch.setattr(command.units, "in_state", lambda: ["weave@gossip.service"])
    monkeypatch.setattr(command.units, "has_systemd", lambda: False)

    with pytest.raises(Failure, match=r"run 0\.3\.0.*Upgrade all hosts to 0\.4\.0 first"):
        command.launch({}, adopts=False, in_foreground=False, is_dry_run=True, wants_open=False)


@pytest.mark.parametrize("version", ["0.4.0", "0.5.0-dev"])
def test_services_of_the_last_release_may_be_replaced(node, gossip, monkeypatch, version):
    gossip.version = version
    monkeypatch.setattr(checks, "RUN_DIR", node.run_dir)

    checks.skips_no_release()


def test_services_that_do_not_answer_may_be_replaced(tmp_path, monkeypatch):
    monkeypatch.setattr(checks, "RUN_DIR", str(tmp_path))

    checks.skips_no_release()
