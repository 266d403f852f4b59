"""The ring documents of other peers that ipam has stored."""

from __future__ import annotations

from services.ipam.tests.owner_bench import ME, RANGE, Bench, bench
from weave_ipam.codec.documents import encode_ring
from weave_ipam.mesh.inputs import MeshInputs, seen_documents, seen_key
from weave_ipam.testing.cluster import numbered
from weave_model.ring import Epoch, Genesis, RingDocument

__all__ = ["bench"]


async def test_start_deletes_only_the_stored_documents_of_ended_lives(bench: Bench) -> None:
    removed, returned, other = numbered(7), numbered(8), numbered(9)
    for writer, epoch in ((removed, 0), (returned, 1), (other, 0)):
        document = RingDocument(RANGE, Genesis((ME,)), epoch=Epoch(epoch))
        bench.owner.remember(seen_key(writer, "4"), encode_ring(document))
    await bench.held()
    inputs = MeshInputs(bench.owner, ME, lambda: None, print)

    inputs.replay(seen_documents(bench.backend.entries), {removed: Epoch(1), returned: Epoch(1)})
    await bench.held()

    assert seen_documents(bench.backend.entries).keys() == {(returned, "4"), (other, "4")}
