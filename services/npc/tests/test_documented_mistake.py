"""docs/network-policy.md has the texts that npc gives. The end-to-end tests run its commands."""

from __future__ import annotations

import re
from pathlib import Path

import pytest
import yaml

from weave_model.prefix import Prefix
from weave_npc.core.cluster.world import World
from weave_npc.service.connection_ends import answers, read_flow
from weave_policy.facts import Namespace, Pod, PodKey
from weave_policy.network_policy import parse_network_policy

MANUAL = (Path(__file__).parents[3] / "docs" / "network-policy.md").read_text()
PAGE = MANUAL.partition("## Find a mistake")[2].partition("\n## ")[0]


@pytest.mark.parametrize(("label", "verdict"), [("frontend", "DENIED"), ("web", "allowed")])
def test_transcript_has_the_texts_of_npc(label: str, verdict: str) -> None:
    [policy] = re.findall(r"```yaml\n(.*?)```", PAGE, re.DOTALL)
    world = World()
    world.put_namespace(Namespace("shop", {}))
    for name, address in (("web", "10.32.0.2"), ("db", "10.40.0.1")):
        pod = Pod(PodKey("shop", name), {"app": name}, (Prefix.parse(address),))
        world.put_pod(pod)
    raw = yaml.safe_load(policy.replace("frontend", label))
    world.put_policy(parse_network_policy(raw).policy)

    expected = ""
    for answer in answers(world, read_flow(world, "shop/web", "shop/db", "TCP", 8080)):
        expected += f"  {answer.text}\n"
        expected += f"    nearest: {answer.nearest}\n" if answer.nearest else ""

    [shown] = re.findall(rf"^{verdict}: .*\n((?:  .*\n)+)", PAGE, re.MULTILINE)
    assert shown == expected
