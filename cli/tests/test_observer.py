"""How often the container `weave` reads the readiness of the services."""

import asyncio
from collections import Counter

from weave_cli.sidecar import observer
from weave_runtime.tasks.cancelling import cancel_until_done
from weave_runtime.testing.waiting import in_virtual_time


@in_virtual_time
async def test_gossip_is_asked_less_often_while_all_is_well(monkeypatch, tmp_path):
    asked, reasons = Counter(), {}

    async def readiness(service, _port):
        asked[service] += 1
        return reasons.get(service, ""), ""

    monkeypatch.setattr(observer, "_readiness", readiness)
    seen = observer.Observer(None, lambda _: None)
    task = asyncio.create_task(seen.follow_readiness())

    await asyncio.sleep(59)
    while_well = dict(asked)
    reasons["gossip"] = "no link"
    await asyncio.sleep(10)
    during_fault = seen.why_not_ready
    reasons.clear()
    await asyncio.sleep(1.5)
    await cancel_until_done(task)

    assert while_well == {"cni-shim": 30, "gossip": 6}
    assert (during_fault, seen.why_not_ready) == ("no link", "")
