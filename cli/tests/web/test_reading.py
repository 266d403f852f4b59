"""The cluster on the page, from the answers of the services."""

from __future__ import annotations

from dataclasses import replace

from weave.gossip.v1 import gossip_pb2
from weave.ipam.v1 import ipam_pb2
from weave.router.v1 import documents_pb2
from weave_cli.sources.answers import Answers
from weave_cli.web.model import Arc, Limit, Problem
from weave_cli.web.reading import Documents, read
from weave_client.testing.answers import (
    N1,
    N2,
    N3,
    UNIVERSE,
    cni_status,
    gossip_status,
    ipam_status,
    router_status,
)
from weave_runtime.problems.problem_list import read_log

ANSWERS = Answers(
    gossip=gossip_status(), ipam=ipam_status(), router=router_status(), cni=cni_status()
)


def paths(peer: str, mtu: int = 0) -> documents_pb2.Paths:
    exception = documents_pb2.Paths.Exception(peer=bytes.fromhex(peer.replace(":", "")), mtu=mtu)
    return documents_pb2.Paths(exceptions=[exception])


def test_this_node_is_first_and_the_others_are_in_the_order_of_their_numbers() -> None:
    peer = gossip_pb2.GetStatusResponse.PeerLinks
    names = ["n10", "n2", "n1", "n9"]
    gossip = gossip_pb2.GetStatusResponse(
        name="n9", peers=[peer(name=name, nickname=name) for name in names]
    )

    cluster = read(Answers(gossip=gossip), Documents())

    assert [node.name for node in cluster.nodes] == ["n9", "n1", "n2", "n10"]


def test_a_link_counts_only_if_both_ends_publish_it() -> None:
    gossip = gossip_status()

    assert read(Answers(gossip=gossip), Documents()).links == ((0, 1),)
    del gossip.peers[1].links[:]
    assert read(Answers(gossip=gossip), Documents()).links == ()


def test_ring_joins_adjacent_blocks_of_one_owner() -> None:
    block = ipam_pb2.OwnedBlock
    blocks = [
        block(prefix="10.32.0.0/14", owner=N1),
        block(prefix="10.36.0.0/14", owner=N1),
        # 10.40.0.0/14 has no owner.
        block(prefix="10.44.0.0/14", owner=N1),
    ]
    ipam = ipam_status()
    ipam.families[0].ring.CopyFrom(ipam_pb2.RingView(universe=UNIVERSE, blocks=blocks))

    [ring] = read(Answers(ipam=ipam), Documents()).rings

    assert ring.arcs == (Arc(N1, 0, 0.5), Arc(N1, 0.75, 0.25))


def test_disturbed_paths_of_other_nodes_are_shown_between_reachable_nodes() -> None:
    documents = Documents(paths={N2: paths(N1, 1300), N1: paths(N3)})

    cluster = read(ANSWERS, documents)

    assert cluster.limits == (Limit(N2, N1, 1300),)
    text = "the direct path to or from n2 carries only packets up to 1300 bytes"
    assert Problem("router", text) in cluster.problems


def test_path_that_both_ends_report_is_one_problem() -> None:
    gossip = gossip_status()
    for peer in gossip.peers:
        peer.reachable = True
    documents = Documents(paths={N1: paths(N2), N2: paths(N1), N3: paths(N2, 1300)})

    found = read(Answers(gossip=gossip), documents).problems

    assert found == (
        Problem("router", "the direct path to or from n2 carries no packets"),
        Problem("n3", "the direct path to or from n2 carries only packets up to 1300 bytes"),
    )


def test_faulty_path_of_this_node_is_not_repeated_from_the_other_end() -> None:
    router = router_status()
    path = next(each for each in router.paths if each.peer == N2)
    path.last_error = "no answer through the tunnel"
    answers = Answers(gossip=gossip_status(), router=router)

    found = read(answers, Documents(paths={N2: paths(N1)})).problems

    assert [each for each in found if "the direct path" in each.text] == []


def test_problems_name_their_service_or_node() -> None:
    ipam = ipam_status()
    ipam.problem_list.add(service="ipam", cause="few addresses are left", remedy="Widen it")
    gossip = gossip_status()
    gossip.problem_list.add(service="gossip", kind="peers-unreachable", cause="no n3", remedy="Go")
    answers = Answers(ipam=ipam, gossip=gossip, problems={"router": "router: is down"})

    found = read(answers, Documents()).problems

    assert found == (
        Problem("router", f"is down. {read_log('router')}"),
        Problem("mesh", "no n3. Go"),
        Problem("ipam", "few addresses are left. Widen it"),
    )


def test_node_that_is_alone_has_one_problem() -> None:
    gossip = gossip_status()
    for kind in ("mesh-silent", "peers-unreachable"):
        gossip.problem_list.add(service="gossip", kind=kind, cause=kind, remedy="Go")

    assert read(Answers(gossip), Documents()).problems == (Problem("gossip", "mesh-silent. Go"),)


def test_dead_agent_is_one_problem() -> None:
    silent = dict.fromkeys(("gossip", "ipam", "router", "cni", "npc"), "no answer")

    cluster = read(replace(ANSWERS, problems=silent), Documents())

    assert [each.part for each in cluster.problems] == ["agent"]
    assert cluster.silent == tuple(silent)


def test_cluster_is_empty_before_any_service_answers() -> None:
    cluster = read(Answers(problems={"gossip": "gossip: is down"}), Documents())

    assert (cluster.nodes, cluster.rings) == ((), ())
    assert cluster.problems == (Problem("gossip", f"is down. {read_log('gossip')}"),)
