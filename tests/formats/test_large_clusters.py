"""Samples of what only large clusters store. Never change them."""

from weave_gossip.kubernetes import receipts
from weave_ipam.codec import fence_book
from weave_ipam.core.values.documents import Registration
from weave_kubernetes.testing.api_server import FakeApiServer
from weave_model.peer import PeerName

MAPS = "/api/v1/namespaces/ns/configmaps"


def test_overflow_has_the_recorded_key_and_value():
    peer = PeerName(bytes.fromhex("020000000002"))

    value = fence_book.register(b"", [Registration(peer, 1, "node-2")])

    assert fence_book.overflow_of(peer) == "ipam/returns/1"
    assert value.hex() == "0a120a0602000000000210011a066e6f64652d32"


async def test_receipt_has_the_recorded_form(tmp_path):
    async with FakeApiServer(tmp_path).running() as server:
        await receipts.write(server.client(), MAPS, "weave-net", b"receipts-1 u", "uninstalled/n1")

    [receipt] = server.objects.values()
    assert receipts.demand_for("u") == b"receipts-1 u"
    assert receipt["data"] == {"key": "uninstalled/n1"}
    assert receipt["metadata"]["labels"] == {"weave-net.io/uninstall": "u"}
    assert receipt["metadata"]["ownerReferences"] == [
        {"apiVersion": "v1", "kind": "ConfigMap", "name": "weave-net", "uid": "u"}
    ]
