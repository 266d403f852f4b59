"""`weave status encryption`."""

from __future__ import annotations

from cli.tests.command import Weave
from weave.gossip.v1 import gossip_pb2
from weave.router.v1 import documents_pb2, router_pb2
from weave_cli.answers import Answers
from weave_cli.encryption import encryption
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


def test_status_names_the_mode_that_the_node_changes_to() -> None:
    asked = answers(peer_sends_clear=True)
    assert asked.router is not None
    asked.router.chosen_encryption = documents_pb2.ENCRYPTION_ON

    assert "This node changes to `on` as soon as that loses no packet." in encryption(asked)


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
