"""An audit while pods come and go."""

from __future__ import annotations

from services.ipam.tests.owner_bench import Bench
from services.ipam.tests.test_loop import bench  # noqa: F401
from weave_ipam.audit.auditor import Auditor
from weave_ipam.audit.router_client import Attachment, RouterClient
from weave_model.attachment import Workload


class SlowRouter(RouterClient):
    """A router whose answer is old when it arrives: its pod was deleted in the meantime."""

    def __init__(self, node: Bench) -> None:
        self._node = node

    async def attachments(self) -> list[Attachment]:
        (pod,) = self._node.owner.allocator.allocations()
        await self._node.release("a")
        return [Attachment(pod.key, pod.addresses, Workload(), sandbox_exists=True)]


async def test_repair_does_not_record_the_address_of_a_deleted_pod(bench: Bench) -> None:  # noqa: F811
    await bench.allocate("a")
    auditor = Auditor(bench.owner, SlowRouter(bench), 0)

    findings = await auditor.check(repair=True)

    assert findings == []
    assert await bench.held() == set()
