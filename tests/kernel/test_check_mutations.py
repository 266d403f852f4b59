"""CHECK of CNI 1.1 finds every single mutation, on the host and in the sandbox.

The router only observes in these tests. Otherwise it would repair a mutation before CHECK can find
it. Its first round after a start repairs the host regardless of the drift option.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.kernel.namespaces import Netns
from tests.kernel.process.running import (
    OTHER,
    attach,
    attachment,
    facts,
    key,
    node,
    pod,
    root,
    running,
)
from tests.kernel.process.test_repairs import NODE_MUTATIONS, POD_MUTATIONS, settled
from tests.kernel.stand_ins import Facts
from weave.router.v1 import router_pb2 as pb
from weave_router.core import naming

# Fixtures.
__all__ = ["facts", "node", "pod", "root"]

pytestmark = pytest.mark.kernel

_MORE = {"host end gone": "ip link del {link}"}


@pytest.mark.nightly
@pytest.mark.timeout(300)
async def test_check_finds_every_single_mutation(
    node: Netns, pod: Netns, root: Path, facts: Facts
) -> None:
    mutations = [(node, name, words) for name, words in (NODE_MUTATIONS | _MORE).items()]
    mutations += [(pod, name, words) for name, words in POD_MUTATIONS.items()]
    mac = naming.tunnel_mac(OTHER).hex(":")
    table: list[tuple[str, str]] = []
    async with running(node, root, facts, "--drift=observe") as (router, stub):
        for space, name, words in mutations:
            link = (await attach(stub, attachment(pod))).host_interface
            await settled(stub)
            before = await stub.Check(pb.CheckRequest(key=key()))
            assert list(before.differences) == [], f"before {name}: {before}"

            space.run(*words.format(link=link, mac=mac).split())
            found = (await stub.Check(pb.CheckRequest(key=key()))).differences
            table.append((name, ", ".join(f"{d.kind}: {d.found}" for d in found) or "NOT FOUND"))

            # Repair everything before the next mutation.
            await stub.Detach(pb.DetachRequest(key=key()))
            router.kill()
            router.start()
            await router.ready(stub)

    for name, words in table:
        print(f"{name:<28} {words[:140]}")
    print(f"{len(table)} mutations, {sum(w != 'NOT FOUND' for _, w in table)} found")
    assert [name for name, words in table if words == "NOT FOUND"] == []
