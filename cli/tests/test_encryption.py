"""`weave status encryption`."""

from __future__ import annotations

from dataclasses import replace

from cli.tests.command import Weave
from weave.gossip.v1 import gossip_pb2
from weave.router.v1 import documents_pb2, router_pb2
from weave_cli.actions.encryption import encryption
from weave_cli.diagnosis.status import status
from weave_cli.sources.answers import Answers
from weave_client.testing.node import FakeNode


def answers(*, peer_sends_clear: bool) -> Answers:
    path = router_pb2.GetStatusResponse.Path(
        peer="x",
        peer_encryption=documents_pb2.ENCRYPTION_PERMISSIVE,
        peer_sends_clear=peer_sends_clear,
    )
    return Answers(
        gossip=gossip_pb2.GetStatusResponse(),
        router=router_pb2.GetStatusResponse(
            paths=[path],
            encryption=documents_pb2.ENCRYPTION_PERMISSIVE,
            chosen_encryption=documents_pb2.ENCRYPTION_PERMISSIVE,
        ),
    )


def test_status_counts_nodes_that_send_unencrypted_packets() -> None:
    said = encryption(answers(peer_sends_clear=True)).splitlines()

    assert said[0].split() == ["this", "node", "permissive", "encrypts"]
    assert said[1].split() == ["x()", "permissive", "sends", "unencrypted", "packets"]
    assert said[2] == "1 of 2 nodes send unencrypted packets to other nodes."


def test_status_says_when_all_nodes_encrypt() -> None:
    said = encryption(answers(peer_sends_clear=False)).splitlines()

    assert said[-1] == "All nodes encrypt their packets to other nodes."


def test_status_says_why_a_peer_gets_no_encrypted_packets() -> None:
    asked = answers(peer_sends_clear=False)
    assert asked.router is not None
    asked.router.paths[0].not_encrypted_reason = "the peer has no key"

    said = encryption(asked).splitlines()

    assert [line.endswith("sends no unencrypted packets") for line in said[:2]] == [True, True]
    assert said[2:] == [
        "No encrypted packets pass to x(): the peer has no key",
        "1 of 1 peers get no encrypted packets.",
    ]


def test_status_says_why_the_router_knows_no_paths() -> None:
    router = router_pb2.GetStatusResponse(reason="the MTU is too small")

    assert encryption(Answers(router=router)) == "Not ready: the MTU is too small"


def test_status_of_a_single_node_shows_its_mode() -> None:
    router = router_pb2.GetStatusResponse(ready=True, encryption=documents_pb2.ENCRYPTION_ON)
    down = {"ipam": "down", "cni": "down"}
    asked = Answers(gossip=gossip_pb2.GetStatusResponse(), router=router, problems=down)

    assert encryption(asked) == "There are no other nodes. The mode is `on`."
    assert "pod packets must be encrypted, but no peer gets any now" in status.summary(asked)


def test_status_names_the_mode_that_the_node_changes_to() -> None:
    asked = answers(peer_sends_clear=True)
    assert asked.router is not None
    asked.router.chosen_encryption = documents_pb2.ENCRYPTION_ON

    assert "This node changes to `on` as soon as that loses no packet." in encryption(asked)


def test_status_says_why_the_node_stays_off() -> None:
    asked = answers(peer_sends_clear=True)
    assert asked.router is not None
    asked.router.encryption = documents_pb2.ENCRYPTION_OFF
    asked.router.problems.add(kind="not-encrypted", text="the MTU is too small")

    said = encryption(asked)

    assert "This node stays `off`: the MTU is too small" in said
    assert "changes to" not in said


def test_status_counts_nodes_that_change_their_keys() -> None:
    asked = answers(peer_sends_clear=False)
    assert asked.router is not None
    asked.router.paths[0].peer_changes_keys = True

    assert "1 of 2 nodes are changing their keys." in encryption(asked)


def test_rotate_keys_asks_the_router(node: FakeNode, weave: Weave) -> None:
    assert weave("encryption", "rotate-keys").status == 0
    assert [rpc for _, rpc, _ in node.requests] == ["RotateKeys"]


def test_set_sends_the_mode(node: FakeNode, weave: Weave) -> None:
    done = weave("encryption", "set", "permissive")

    assert done.status == 0
    assert "`permissive` is chosen for all nodes." in done.out
    [(_, rpc, request)] = node.requests
    assert (rpc, request.mode) == ("SetEncryption", documents_pb2.ENCRYPTION_PERMISSIVE)


def test_encryption_status_is_the_status_of_encryption(weave: Weave) -> None:
    assert weave("encryption", "status") == weave("status", "encryption")


def test_status_names_trusted_peers_and_why_the_others_are_not() -> None:
    asked = answers(peer_sends_clear=False)
    assert asked.router is not None
    asked.router.trusted_subnets.append("10.0.1.0/24")
    asked.router.paths[0].trusted = asked.router.paths[0].peer_trusts = True
    asked.router.paths.add(peer="y", encrypted=True, not_trusted_reason="it is far away")

    said = encryption(asked).splitlines()
    summary = status.summary(replace(asked, problems={"ipam": "down", "cni": "down"}))

    assert [line.endswith("except to trusted nodes") for line in said[:3]] == [True, True, False]
    assert said[3:] == [
        "Trusted subnets of this node: 10.0.1.0/24",
        "  x() is trusted: packets to it are NOT encrypted",
        "  y() is not trusted: it is far away",
        "All nodes encrypt their packets to other nodes, except to trusted ones.",
    ]
    assert "pod packets encrypted to 1 peers only (1 of 2 peers in trusted subnets)" in summary
    assert "TrustedSubnets: 10.0.1.0/24" in summary


def test_status_says_why_a_change_of_keys_does_not_end() -> None:
    asked = answers(peer_sends_clear=False)
    assert asked.router is not None
    asked.router.changes_keys = True
    asked.router.problems.add(kind="not-encrypted", text="the keys cannot change: no port")

    assert "This node has a problem: the keys cannot change: no port" in encryption(asked)


def test_status_says_that_the_line_of_an_unreachable_peer_may_be_outdated() -> None:
    asked = answers(peer_sends_clear=False)
    assert asked.gossip is not None
    peer = asked.gossip.peers.add(name="x", nickname="n2", reachable=True)
    assert "outdated" not in encryption(asked)

    peer.reachable = False

    assert "x(n2) is unreachable, so its line may be outdated." in encryption(asked)


def test_status_names_the_unreachable_peer_that_keeps_the_cluster_from_off() -> None:
    asked = answers(peer_sends_clear=False)
    assert asked.router is not None
    assert asked.gossip is not None
    asked.router.chosen_encryption = documents_pb2.ENCRYPTION_OFF
    asked.router.paths[0].peer_encryption = documents_pb2.ENCRYPTION_ON
    peer = asked.gossip.peers.add(name="x", nickname="n2", reachable=True)
    assert "waits for" not in encryption(asked)

    peer.reachable = False

    assert "It waits for x(n2), which is unreachable." in encryption(asked)
