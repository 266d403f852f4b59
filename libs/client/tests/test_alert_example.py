"""examples/alert_on_path_change.py, with a fake node. tests/lab runs it with a real one."""

import asyncio
import functools
import importlib.util
from pathlib import Path

import pytest

import weave_client
from weave.router.v1 import router_pb2 as pb
from weave_client.testing.answers import router_status

EXAMPLE = Path(__file__).parents[3] / "examples" / "alert_on_path_change.py"


def status(transport, *, is_encrypted):
    found = router_status()
    found.paths[0].transport, found.paths[0].encrypted = transport, is_encrypted
    return found


@pytest.fixture
def example(node, monkeypatch):
    spec = importlib.util.spec_from_file_location("example", EXAMPLE)
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    module.INTERVAL_S = 0.01
    on_fake = functools.partial(weave_client.AsyncNode, node.run_dir)
    monkeypatch.setattr(weave_client, "AsyncNode", on_fake)
    return module


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        (
            pb.TRANSPORT_WIREGUARD,
            pb.TRANSPORT_VXLAN,
            "n2: wireguard, established, encrypted -> vxlan, established",
        ),
        # The relay sends plaintext on its half of the path.
        (
            pb.TRANSPORT_RELAY,
            pb.TRANSPORT_RELAY,
            "n2: relay, established, encrypted -> relay, established",
        ),
    ],
)
async def test_example_alerts_when_a_path_loses_its_encryption(
    node, example, before, after, expected
):
    node.answers["router", "GetStatus"] = status(before, is_encrypted=True)
    alerts = asyncio.Queue()
    example.alert = alerts.put_nowait
    watching = asyncio.create_task(example.main())
    try:
        async with asyncio.timeout(10):
            while not (await alerts.get()).startswith("this node"):
                pass

            node.answers["router", "GetStatus"] = status(after, is_encrypted=False)

            assert await alerts.get() == expected
    finally:
        watching.cancel()
        await asyncio.wait([watching])
