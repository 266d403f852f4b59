"""The methods of a node return values with text, times in UTC, and the names of pods."""

from __future__ import annotations

import datetime as dt

import weave_client
from libs.client.tests.both_clients import Ask, peer, peer_events
from weave.gossip.v1 import gossip_pb2
from weave.ipam.v1 import ipam_pb2
from weave.npc.v1 import npc_pb2
from weave.router.v1 import router_pb2 as pb
from weave.types.v1 import types_pb2
from weave_client import Cause, read_path
from weave_client.testing.answers import BLOCKED, CONTAINER, N1, N2, N3
from weave_client.testing.node import FakeNode

NOON = dt.datetime(2026, 3, 5, 12, tzinfo=dt.UTC)
NOTHING_NEAR = (
    "ingress denied: NetworkPolicy shop/db selects the destination, and no rule allows it"
)


def test_allocations_have_addresses_as_text_and_the_pod(node: FakeNode, ask: Ask) -> None:
    node.answers["ipam", "List"].allocations[0].MergeFrom(
        ipam_pb2.Allocation(
            workload=types_pb2.Workload(namespace="shop", name="web"),
            addresses=["fd00::2/128"],
            since_unix_s=NOON.timestamp(),
        )
    )

    pod, host = ask("allocations")

    assert pod == weave_client.Allocation(
        ("10.32.0.2", "fd00::2"), "shop/web", CONTAINER, "eth0", "weave", NOON
    )
    assert (host.pod, host.addresses) == ("", ("10.32.0.1",))


def test_peers_include_this_node(ask: Ask) -> None:
    assert ask("peers") == (
        peer(N1, "n1", is_self=True, underlay_addresses=("10.99.0.1",)),
        peer(N2, "n2"),
        peer(N3, "n3", is_reachable=False),
    )


def test_paths_have_words_for_kind_and_state(ask: Ask) -> None:
    good, broken = ask("paths")

    assert good == weave_client.Path(
        peer=N2,
        kind="vxlan",
        state="established",
        via="",
        is_encrypted=False,
        mtu=1450,
        round_trip=dt.timedelta(microseconds=430),
        loss_percent=2,
        fault="",
        transport="vxlan",
        underlay_address="10.99.0.2",
        udp_port=6784,
    )
    assert (broken.state, broken.fault) == ("failed", "no answer through the tunnel")


def test_path_tells_wireguard_from_plain_vxlan() -> None:
    path = read_path(
        pb.GetStatusResponse.Path(
            kind=pb.PATH_KIND_VXLAN, transport=pb.TRANSPORT_WIREGUARD, encrypted=True
        )
    )

    assert (path.kind, path.transport, path.label) == ("vxlan", "wireguard", "wireguard")


def test_path_has_a_cause_for_each_code_whatever_the_text() -> None:
    codes = [*pb.PathCause.values()[1:], 99]

    paths = [pb.GetStatusResponse.Path(cause=code, last_error="refused here") for code in codes]

    assert [Cause.NONE, *(read_path(path).cause for path in paths)] == list(Cause)


def test_path_can_be_made_with_the_arguments_of_former_releases() -> None:
    path = weave_client.Path(N2, "vxlan", "established", "", False, 1450, dt.timedelta(), 0, "")

    assert (path.cause, path.label) == (Cause.NONE, "vxlan")


def test_path_keeps_the_number_of_a_kind_that_this_release_does_not_know(
    node: FakeNode, ask: Ask
) -> None:
    node.answers["router", "GetStatus"].paths[0].kind = 99

    assert ask("paths")[0].kind == "99"


def test_drops_name_connection_and_policy(node: FakeNode, ask: Ask) -> None:
    node.answers["npc", "ListDrops"].latest[0].time_unix_s = NOON.timestamp()

    assert ask("drops") == (
        weave_client.Drop(NOON, "", BLOCKED, "ingress denied", "rule 1", is_staged=True),
    )


def test_watch_drops_yields_each_connection(ask: Ask) -> None:
    (drop,) = ask("watch_drops", count=1)

    assert (drop.direction, drop.connection) == ("ingress", BLOCKED)


def test_flows_name_both_ends_service_and_policy(node: FakeNode, ask: Ask) -> None:
    found = ask("flows", "shop/web")

    assert node.requests[0][2] == npc_pb2.ListFlowsRequest(pod="shop/web")
    flow = weave_client.Flow(
        time=None,
        state="open",
        connections=2,
        direction="egress",
        protocol="TCP",
        source=weave_client.End("shop/web", "10.32.0.2", 0),
        destination=weave_client.End("shop/db", "10.32.0.3", 5432),
        service=weave_client.End("", "10.96.0.10", 80),
        reasons=("egress allowed by rule 1 of NetworkPolicy shop/web",),
    )
    assert found == weave_client.Flows((flow,), left_out=0)


def test_watch_flows_yields_new_connections_with_their_time(ask: Ask) -> None:
    (found,) = ask("watch_flows", count=1)

    [flow] = found.flows
    assert (flow.state, found.left_out) == ("new", 7)
    assert flow.time == dt.datetime(2024, 3, 5, 4, 11, 9, tzinfo=dt.UTC)


def test_explain_asks_for_tcp_and_returns_the_deciding_policy(node: FakeNode, ask: Ask) -> None:
    verdict = ask("explain", "shop/web", "shop/db", 5432)

    assert node.requests[0][2] == npc_pb2.ExplainRequest(
        source="shop/web", destination="shop/db", protocol="TCP", port=5432
    )
    nearest = "rule 1 of NetworkPolicy shop/db: it allows TCP 80"
    decision = weave_client.Decision("ingress", False, NOTHING_NEAR, nearest)
    assert verdict == weave_client.Verdict(False, BLOCKED, (decision,))


def test_explain_without_a_port_asks_for_icmp(node: FakeNode, ask: Ask) -> None:
    ask("explain", "shop/web", "shop/db")

    assert node.requests[0][2] == npc_pb2.ExplainRequest(source="shop/web", destination="shop/db")


def test_watch_peers_yields_the_whole_list_after_each_change(node: FakeNode, ask: Ask) -> None:
    event = gossip_pb2.WatchPeersResponse
    node.answers["gossip", "WatchPeers"] = [
        *peer_events(N2, N1),
        event(removed=event.Removed(name=N2)),
        event(synced=types_pb2.Synced()),
    ]

    both, one = ask("watch_peers", count=2)

    assert both == (peer(N1, ""), peer(N2, ""))
    assert one == (peer(N1, ""),)
