"""The commands of docs/api.md, run as written but for the address of the node."""

from __future__ import annotations

import asyncio
import re
import shutil
import sys
from pathlib import Path

import pytest

import weave_client
from services.remote.tests.place import Log, Place
from tests.lab.api.test_api import GRPCURL
from weave_client.testing.node import FakeNode

PAGE = (Path(__file__).parents[3] / "docs" / "api.md").read_text()


def block(title: str, language: str) -> str:
    section = PAGE.partition(f"\n### {title}\n")[2]
    found = re.search(rf"```{language}\n(.*?)```", section, re.DOTALL)
    assert found
    return found[1]


async def output_of(folder: Path, *command: str) -> str:
    process = await asyncio.create_subprocess_exec(
        *command, cwd=folder, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.STDOUT
    )
    shown, _ = await process.communicate()
    assert process.returncode == 0, shown.decode()
    return shown.decode()


@pytest.fixture
async def place(node: FakeNode, tmp_path: Path) -> Place:
    """A node with the certificates that the commands of the page make."""
    await output_of(tmp_path, "bash", "-ec", block("Create certificates", "sh"))
    place = Place(node, tmp_path)
    place.server = tmp_path / "nodes"
    shutil.copy(tmp_path / "ca.crt", place.server)
    return place


async def test_python_program_prints_allocations(place: Place, log: Log) -> None:
    async with place.serving():
        program = block("Call a node", "python").replace("10.0.0.7:6790", place.address)
        shown = await output_of(place.folder, sys.executable, "-c", program)

    assert "10.32.0.2" in shown
    assert log.lines("connected")[0]["client"] == "bob"


@pytest.mark.slow
async def test_grpcurl_prints_allocations(place: Place, log: Log) -> None:
    if why_not := GRPCURL.why_not():
        pytest.fail(why_not)
    folder = GRPCURL.find_all(["grpcurl"])[0].parent

    async with place.serving():
        command = block("Call a node", "sh").replace("10.0.0.7:6790", place.address)
        shown = await output_of(place.folder, "bash", "-ec", f"PATH=$PATH:{folder}\n{command}")

    assert "10.32.0.2/32" in shown
    assert log.lines("connected")[0]["client"] == "bob"


async def test_node_cannot_use_its_certificate_as_a_client(place: Place, log: Log) -> None:
    async with place.serving(), place.client_with(place.server) as client:
        with pytest.raises(weave_client.NotAnswering):
            await place.lookup(client)

    assert "certificate purpose" in (await log.refusal())["reason"]


def test_page_names_each_line_of_the_log() -> None:
    sources = Path(__file__).parents[1].glob("src/weave_remote/*.py")
    logged = {
        text
        for source in sources
        for text in re.findall(r'log\.(?:info|warning)\(\s*"([^"%]+)"', source.read_text())
    }

    named = set(re.findall(r"^\| `([^`]+)` \|", PAGE.partition("## Read the log")[2], re.MULTILINE))

    assert logged == named
