"""The commands of docs/api.md and the programs in examples/, run as written on a node."""

from __future__ import annotations

import csv
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from itertools import count
from pathlib import Path

import pytest

from tests.k8s.go_programs import GoPrograms
from tests.lab.faults.scene import Scene, Stage, lab_with_npc
from tests.lab.lab_agents import LabAgents, diagnosing
from tests.waiting import wait_until
from weave_cli.cluster.status import summaries
from weave_lab import LabSpec, Node

# The first run on a machine builds grpcurl.
pytestmark = [pytest.mark.lab, pytest.mark.timeout(600)]

ROOT = Path(__file__).parents[3]
EXAMPLES = ROOT / "examples"
GRPCURL = GoPrograms(
    Path(__file__).parent / "grpcurl",
    "grpcurl",
    {"grpcurl": "github.com/fullstorydev/grpcurl/cmd/grpcurl"},
)
# The folder with the sockets. Each node has its own.
RUN_DIR = "/run/weave"
# A blocked connection to the same port is reported again after a minute only.
PORTS = count(9000)


@pytest.fixture(scope="module")
def stage() -> Iterator[Stage]:
    """Two nodes with network policies."""
    environment = {"EXPECT_NPC": "true", "WEAVE_POD_SOURCE": "mesh"}
    spec = LabSpec(name="t-api", nodes=2, host="kubernetes", environment=environment)
    with lab_with_npc(spec) as lab, diagnosing(lab):
        yield Stage(lab)


@pytest.fixture(scope="module")
def grpcurl() -> Path:
    """The program. Where it cannot be built, nothing that needs Go can run."""
    if why_not := GRPCURL.why_not():
        pytest.fail(why_not)
    return GRPCURL.find_all(["grpcurl"])[0]


@pytest.fixture
def scene(stage: Stage) -> Iterator[Scene]:
    """A pod on each node. A policy lets the first one open no connection."""
    with stage.scene("n2") as made:
        made.apply_policy(
            {"podSelector": {"matchLabels": {"app": "web"}}, "policyTypes": ["Egress"]}
        )
        wait_until(lambda: not made.connects())
        yield made


def output_of(node: Node, command: list[str], folder: Path, is_done: Callable[[str], bool]) -> str:
    """What a program prints until the condition holds. Then it is ended, if it still runs."""
    environment = {**node.environment(), "PYTHONUNBUFFERED": "1"}
    environment["PATH"] += f":{RUN_DIR}"
    shown = folder / "output"
    with (
        shown.open("w") as output,
        subprocess.Popen(
            [*node.enter(), *command], stdout=output, stderr=output, env=environment
        ) as program,
    ):
        try:
            wait_until(lambda: is_done(shown.read_text()), state=shown.read_text)
        finally:
            program.kill()
    return shown.read_text()


def solutions() -> Iterator[tuple[str, str, str]]:
    """The title, the language and the text of each solution in docs/api.md."""
    page = (ROOT / "docs" / "api.md").read_text().partition("## Remote clients")[0]
    for section in page.split("\n## ")[1:]:
        for language, text in re.findall(r"```(\w+)\n(.*?)```", section, re.DOTALL):
            yield section.partition("\n")[0], language, text


# The nodes of this lab have no problem to print.
SOLUTIONS = [each for each in solutions() if each[0] != "Read the problems of a node"]
EXPECTED = {
    "List allocations": r"web-1\b.*\b10\.\d+\.\d+\.\d+",
    "Watch peers": r"n2\b.*\btrue",
    "Read the paths to other nodes": r"vxlan.*established",
    "Follow connections that policies block": r"default/db-1 .*egress denied",
    "Follow all connections of pods": r"default/db-1\b.*egress denied",
    "Explain a policy": r"egress denied: NetworkPolicy default/a-policy",
    "Ask why a connection fails": r"VERDICT_FAILS.*egress denied",
    "The Python package": r"^\d{4}$",
}


def test_each_task_has_two_solutions() -> None:
    languages: dict[str, list[str]] = {}
    for title, language, _ in SOLUTIONS:
        languages.setdefault(title, []).append(language)

    assert languages.pop("The Python package") == ["python"]
    assert list(languages.values()) == [["sh", "python"]] * (len(EXPECTED) - 1)


@pytest.mark.parametrize(
    ("title", "language", "text"), SOLUTIONS, ids=[f"{t} ({lang})" for t, lang, _ in SOLUTIONS]
)
def test_solution_prints_what_it_promises(
    request: pytest.FixtureRequest,
    scene: Scene,
    tmp_path: Path,
    title: str,
    language: str,
    text: str,
) -> None:
    if language == "sh":
        shutil.copy(request.getfixturevalue("grpcurl"), scene.near.layout.run_dir)
    expected = re.compile(EXPECTED[title], re.DOTALL | re.IGNORECASE | re.MULTILINE)
    command = ["bash", "-c"] if language == "sh" else [sys.executable, "-c"]

    def is_done(shown: str) -> bool:
        if title.startswith("Follow"):
            scene.port = next(PORTS)
            assert not scene.connects()
        return expected.search(shown) is not None

    output_of(scene.near, [*command, text], tmp_path, is_done)


def test_one_node_brings_the_summaries_of_both(stage: Stage) -> None:
    agents = LabAgents(stage.lab)

    found = summaries(agents)

    assert agents.asked == ["n1"]
    assert [(each.reachable_peers, each.paths) for each in found.values()] == [
        (1, {"vxlan": 1})
    ] * 2


def test_exporter_writes_a_line_for_each_pod(scene: Scene) -> None:
    done = scene.near.exec([sys.executable, str(EXAMPLES / "allocations_to_csv.py")])

    assert done.returncode == 0, done.stderr
    rows = {row["pod"]: row["addresses"] for row in csv.DictReader(done.stdout.splitlines())}
    assert rows[f"default/{scene.source.name}"] == scene.source.address


def test_watcher_reports_a_path_that_breaks_and_works_again(scene: Scene, tmp_path: Path) -> None:
    cut = False

    def is_done(shown: str) -> bool:
        nonlocal cut
        if not cut and "n2: unknown -> vxlan, established" in shown:
            cut = True
            scene.lab.cut("n1", "n2")
        if "established -> vxlan, failed" in shown:
            scene.lab.heal("n1", "n2")
        return re.search("failed, .* -> vxlan, established", shown) is not None

    program = [sys.executable, str(EXAMPLES / "alert_on_path_change.py")]
    output_of(scene.near, program, tmp_path, is_done)


@pytest.mark.usefixtures("grpcurl")
def test_client_in_go_is_built_from_the_interfaces(scene: Scene, tmp_path: Path) -> None:
    shutil.copytree(EXAMPLES / "go", tmp_path / "examples" / "go")
    shutil.copytree(ROOT / "proto" / "weave", tmp_path / "proto" / "weave")
    # With these flags, other tests have compiled most of its packages already.
    flags = {"CGO_ENABLED": "0", "GOFLAGS": "-trimpath -buildvcs=false -gcflags=all=-dwarf=false"}
    protoc = {"PROTOC": f"{sys.executable} -m grpc_tools.protoc"}
    subprocess.run(
        [tmp_path / "examples" / "go" / "build"], env={**os.environ, **flags, **protoc}, check=True
    )
    shutil.copy(tmp_path / "examples" / "go" / "bin" / "addresses", scene.near.layout.run_dir)

    done = scene.near.exec([f"{RUN_DIR}/addresses"])

    assert f"default/{scene.source.name} {scene.source.address}/32\n" in done.stdout, done.stderr
