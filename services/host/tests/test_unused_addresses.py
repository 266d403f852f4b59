"""When the collector releases an address of Docker."""

from unittest.mock import create_autospec

import pytest

from weave.ipam.v1.ipam_pb2 import Allocation
from weave.types.v1.types_pb2 import AttachmentKey
from weave_host import collector
from weave_host.network import Item, Network, text_of

KEY = AttachmentKey(network="weave-docker", container_id="c1", interface="eth0")


@pytest.mark.parametrize(
    ("facts", "is_released"),
    [
        ("inside late needed", False),
        ("inside has-run late needed", False),
        ("starting needed", False),
        ("starting parked needed", False),
        ("starting late", True),
        ("starting parked late", True),
        ("parked", False),
        ("parked needed", True),
        ("parked has-run", True),
    ],
)
async def test_address_is_released_only_if_no_container_can_use_it(facts, is_released, monkeypatch):
    item = Item(attachment={"workload": {"uid": "id"} if "has-run" in facts else {}})
    network = create_autospec(Network, instance=True)
    network.allocations.return_value = [Allocation(key=KEY, addresses=["10.32.0.2/32"])]
    is_attached = "inside" in facts or "parked" in facts
    network.attachments.return_value = {text_of(KEY): item} if is_attached else {}
    monkeypatch.setattr(collector, "_is_parked", lambda _: "parked" in facts)
    monkeypatch.setattr(collector, "START_S", 0 if "late" in facts else 3600)
    subject = collector.Collector(network)
    if "starting" in facts:
        subject.protect(KEY)

    await subject.collect(["10.32.0.2"] if "needed" in facts else [])

    assert network.remove.called == is_released
