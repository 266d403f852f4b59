"""Renders the chart with Helm, and finds objects in the output."""

from __future__ import annotations

import shutil
import subprocess
import tempfile
from pathlib import Path
from typing import Any

import yaml

from tests.k8s.binaries import find

CHART = Path(__file__).parents[2] / "charts" / "weave-net"
Object = dict[str, Any]


class Refused(Exception):
    """Helm failed. The text is its error."""


def render(values: Object | None = None, *options: str, chart: Path = CHART) -> list[Object]:
    """All objects, including hooks. Raises Refused."""
    command = [str(find("helm")), "template", "weave-net", str(chart), "-n", "kube-system"]
    if chart == CHART:
        command.append("--set=alwaysRenderHooks=true")
    done = subprocess.run(
        [*command, "-f", "-", *options],
        input=yaml.safe_dump(values or {}),
        capture_output=True,
        text=True,
        check=False,
    )
    if done.returncode:
        raise Refused(done.stderr)
    documents = filter(None, yaml.safe_load_all(done.stdout))
    return [item for each in documents for item in each.get("items", [each])]


def notes(values: Object | None = None, *options: str) -> str:
    """The notes after an installation. Helm prints them only with a cluster. So a copy of the chart
    gets one more object that contains them."""
    with tempfile.TemporaryDirectory() as folder:
        chart = Path(shutil.copytree(CHART, folder, dirs_exist_ok=True))
        (chart / "templates" / "notes.yaml").write_text(_NOTES)
        found = one(render(values, *options, chart=chart), "ConfigMap", "notes")
    return str(found["data"]["notes"])


_NOTES = """
apiVersion: v1
kind: ConfigMap
metadata: {name: notes}
data:
  notes: {{ include (print .Template.BasePath "/NOTES.txt") . | quote }}
"""


def one(items: list[Object], kind: str, name: str = "weave-net") -> Object:
    """The only object of this kind and name."""
    (found,) = (i for i in items if i["kind"] == kind and i["metadata"]["name"] == name)
    return found


def containers(values: Object | None = None) -> dict[str, Object]:
    """The containers and init containers of the agent, by name."""
    spec = agent(values)
    return {item["name"]: item for item in (*spec["initContainers"], *spec["containers"])}


def agent(values: Object | None = None) -> Object:
    """The pod of the DaemonSet."""
    spec: Object = one(render(values), "DaemonSet")["spec"]["template"]["spec"]
    return spec


def environment(container: Object) -> dict[str, str]:
    """The environment variables that have a plain value."""
    return {item["name"]: item["value"] for item in container["env"] if "value" in item}
