"""Documents that release 0.1.0 has written stay readable.

The store of gossip may still have them.
"""

from __future__ import annotations

from weave_ipam.codec.documents import decode_ring
from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_model.ring import Block, Claim, Ended, Epoch, Genesis, Grant, Received, RingDocument
from weave_npc.core.pods.documents import Head
from weave_npc.pods import pod_documents
from weave_policy.facts import Pod, PodKey
from weave_router.core.encryption import Mode, Offer
from weave_router.core.paths.path_choice import Reach
from weave_router.core.planner.inputs import Endpoint
from weave_router.node import codec

ONE, OTHER = PeerName.parse("02:00:00:00:00:01"), PeerName.parse("02:00:00:00:00:02")
ADDRESSES = Prefix.parse("10.32.0.2"), Prefix.parse("fd00::2")


def test_ring_document() -> None:
    written = (
        "0a080a040a200000100c120c0a080a040a200000100e10031a180a080a040a240000100e10031a0602000000"
        "00022002280522100a060200000000010a06020000000002280130053a0c0a0602000000000210021804420c"
        "080712080a040a280000100d4a0a0a060200000000021002"
    )

    assert decode_ring(bytes.fromhex(written)) == RingDocument(
        Prefix.parse("10.32.0.0/12"),
        Genesis((ONE, OTHER)),
        blocks=(Block(Prefix.parse("10.32.0.0/14"), 3),),
        grants=(Grant(Prefix.parse("10.36.0.0/14"), 3, OTHER, Epoch(2), 5),),
        epoch=Epoch(1),
        granted=5,
        received=(Received(OTHER, Epoch(2), 4),),
        claim=Claim(7, (Prefix.parse("10.40.0.0/13"),)),
        ended=(Ended(OTHER, Epoch(2)),),
    )


def test_endpoint_of_a_router() -> None:
    written = (
        "0a040a2000020a10fd000000000000000000000000000002120602000000000118ee0a30033a200001020304"
        "05060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f"
    )

    assert codec.read_endpoint(bytes.fromhex(written)) == Endpoint(
        ADDRESSES, 1390, offer=Offer(Mode.ON, bytes(range(32))), sends_clear=False
    )


def test_paths_of_a_router() -> None:
    written = "0a0b0a0602000000000210940a1001"

    assert codec.read_reach(bytes.fromhex(written)) == Reach({OTHER: 1300}, complete=False)


def test_pods_of_a_node() -> None:
    written = (
        "789ce362ca3314d2e56229cec82f10622e4f4d92624e2c289002b19458b81418989404fe32a00026000f1f0842"
    )

    pods = pod_documents.Reader().pods(ONE, bytes.fromhex(written))

    assert pod_documents.Reader().head(bytes.fromhex(written)) == Head("n1")
    assert pods == [Pod(PodKey("shop", "web", str(ONE)), {"app": "web"}, ADDRESSES, (), "n1")]
