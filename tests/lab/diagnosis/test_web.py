"""`weave web` in a real browser, while a node is cut off and comes back."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from cli.tests.browser import started
from tests.lab.faults.scene import Scene, Stage, add_pod, lab_with_npc
from weave_lab import Lab, LabSpec, Node

# A policy allows the first port only.
CONNECT = """
for ((port = 9000; port < 9500; port++)); do
  for place in "$1/$2" "$1/$port"; do timeout 0.2 bash -c "exec 3<>/dev/tcp/$place"; done
done
"""
# The pixels of the page that docs/observe.md shows.
SHOWN = 630
RELAYED = """document.querySelector('[aria-label="Paths of pod packets"]')
    .innerText.includes('relay n2')"""
ALL_GOOD = "document.querySelectorAll('.node.good').length === 3"

pytestmark = pytest.mark.lab


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    environment = {"EXPECT_NPC": "true", "WEAVE_POD_SOURCE": "mesh"}
    spec = LabSpec(name="t-web", nodes=3, host="kubernetes", environment=environment)
    with lab_with_npc(spec) as made:
        yield made


@pytest.fixture(scope="module")
def stage(lab: Lab) -> Stage:
    add_pod(lab.node("n3"), "mail-1", "mail")
    return Stage(lab)


@pytest.fixture
def scene(stage: Stage) -> Iterator[Scene]:
    """The pod `web-1` of n1 connects to `db-1` of n2 again and again."""
    with stage.scene("n2") as made:
        ports = [{"protocol": "TCP", "port": made.port}]
        made.apply_policy(
            {"podSelector": {"matchLabels": {"app": "db"}}, "ingress": [{"ports": ports}]}
        )
        client = made.source.spawn(
            ["bash", "-c", CONNECT, "connect", made.target.address, str(made.port)]
        )
        try:
            yield made
        finally:
            client.kill()
            client.communicate()


@contextmanager
def served(node: Node) -> Iterator[str]:
    """The address of the page of a node."""
    command = [*node.enter(), "weave", "web", "--port", "0"]
    with subprocess.Popen(
        command, env=node.environment(), stdout=subprocess.PIPE, text=True
    ) as serving:
        assert serving.stdout is not None
        try:
            yield serving.stdout.readline().removeprefix("The page: ").strip()
        finally:
            serving.terminate()


async def test_page_follows_a_node_that_is_cut_off_and_comes_back(lab: Lab, scene: Scene) -> None:
    network = ["nsenter", f"--net=/proc/{scene.near.holder.pid}/ns/net", "--"]
    with served(scene.near) as address:
        async with started(network) as browser:
            await browser.open(address)
            await browser.resize(1280, SHOWN)
            await browser.until(f"{ALL_GOOD} && document.querySelector('.matrix .bad')")
            await browser.picture("page-1-healthy", is_whole=False)

            lab.cut("n1", "n3")
            await browser.until(RELAYED)
            await browser.picture("page-2-relay", is_whole=False)

            lab.cut("n2", "n3")
            await browser.until("document.body.innerText.includes('1 unreachable')")
            await browser.until("document.querySelectorAll('.problem').length === 1")
            assert await browser.evaluate("document.querySelectorAll('.node.good').length") == 2
            assert not await browser.evaluate("!!document.querySelector('.news .good')")
            await browser.picture("page-3-cut-off", is_whole=False)

            lab.heal("n1", "n3")
            lab.heal("n2", "n3")
            await browser.until(f"{ALL_GOOD} && !document.querySelector('.problem')")
            await browser.until("document.body.innerText.includes('reachable again')")
            await browser.picture("page-4-healed", is_whole=False)

            assert browser.errors == []


async def test_click_on_a_denied_cell_runs_weave_why(scene: Scene) -> None:
    network = ["nsenter", f"--net=/proc/{scene.near.holder.pid}/ns/net", "--"]
    with served(scene.near) as address:
        async with started(network) as browser:
            await browser.open(address)
            # Pods of other nodes come from the mesh.
            await browser.until(f"{ALL_GOOD} && document.querySelector('.ports')")
            await browser.until("document.querySelector('#node-1').ariaLabel.includes('1 pod')")
            await browser.evaluate(
                """{
                    const form = document.querySelector('.ports');
                    form.elements.port.value = 9000;
                    form.requestSubmit();
                }"""
            )
            denied = "[aria-label='default/web to default/db: denied']"
            await browser.until(f'document.querySelector("{denied}")')
            await browser.evaluate(f'document.querySelector("{denied}").click()')
            await browser.until("document.querySelector('.answer pre')")
            said = await browser.evaluate("document.querySelector('.answer pre').innerText")

            assert said.startswith("TCP 9000 from default/web-1")
            assert "ingress denied: NetworkPolicy default/a-policy" in said
            assert browser.errors == []
