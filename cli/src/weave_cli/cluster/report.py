"""`kubectl weave report`: one archive for a bug report. It reads no Secret and no ConfigMap."""

from __future__ import annotations

import argparse
import io
import json
import os
import tarfile
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

from weave.diagnosis.v1.diagnosis_pb2 import VerifyRequest
from weave_cli.cluster import redaction
from weave_cli.cluster.agents import Agents, place
from weave_cli.cluster.status import summaries, table
from weave_cli.console.failure import Unusable
from weave_cli.console.terminal import say, warn
from weave_cli.diagnosis.status.formats import as_json
from weave_cli.diagnosis.status.status_parts import show_part
from weave_cli.diagnosis.verify.printing import printed
from weave_cli.sources import diagnosis
from weave_client import Node
from weave_kubernetes.answers import Object
from weave_model.version import VERSION

_KINDS = (
    "nodes",
    "networkpolicies.networking.k8s.io",
    "clusternetworkpolicies.policy.networking.k8s.io",
)
# Nothing is known about the logs of other containers, such as injected ones.
_CONTAINERS = {
    *("init", "no-policies", "finish", "certificates"),
    *("weave", "gossip", "ipam", "router", "npc", "cni-shim", "remote", "sleeve", "web"),
}
_LOG_LINES = 2000

Part = tuple[str, Callable[[], str]]


def report(agents: Agents, options: argparse.Namespace) -> int:
    """Writes the archive. `missing.txt` in it names what could not be read."""
    path = Path(options.output or time.strftime("weave-report-%Y%m%d-%H%M%S.tar.gz"))
    labels = f"app in ({agents.name}-sleeve,{agents.name}-web)"
    pods = [*agents.pods.values(), *agents.kubectl.objects("pods", agents.namespace, labels=labels)]
    hidden = redaction.hidden_values([agents.daemonset, *pods])
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    try:
        with (
            os.fdopen(descriptor, "wb") as file,
            tarfile.open(fileobj=file, mode="w:gz") as archive,
        ):
            for name, text in _files(agents, pods):
                data = redaction.scrubbed(text, hidden).encode()
                entry = tarfile.TarInfo(f"weave-report/{name}")
                entry.size, entry.mtime = len(data), int(time.time())
                archive.addfile(entry, io.BytesIO(data))
    except BaseException:
        path.unlink()
        raise
    say(f"Wrote {path}. It has names, labels and addresses: read it before you publish it.")
    return 0


def _files(agents: Agents, pods: list[Object]) -> Iterator[tuple[str, str]]:
    warn(f"reading {len(agents.nodes)} nodes ...")
    yield "status.txt", f"kubectl weave {VERSION}\n\n{table(summaries(agents))}\n"
    yield "agents.json", _json([agents.daemonset, *pods])
    missing = ""
    parts = [*_of_cluster(agents), *_of_nodes(agents, pods)]
    for (name, _), text in agents.each(lambda part: part[1](), parts):
        if isinstance(text, Unusable):
            warn(f"missing: {name}: {text}")
            missing += f"{name}: {text}\n"
        else:
            yield name, text
    yield "missing.txt", missing


def _of_cluster(agents: Agents) -> Iterator[Part]:
    def listed(kind: str) -> str:
        return _json(agents.kubectl.objects(kind))

    def is_ours(event: Object) -> bool:
        about = event["involvedObject"]
        name = about.get("name", "")
        if about.get("namespace") == agents.namespace and name.startswith(agents.name):
            return True
        return str(event.get("reason")).startswith(("Weave", "FailedCreatePodSandBox"))

    yield "version.txt", partial(agents.kubectl.run, "version")
    yield "events.json", lambda: _json(list(filter(is_ours, agents.kubectl.objects("events"))))
    for kind in _KINDS:
        yield f"{kind.partition('.')[0]}.json", partial(listed, kind)


def _of_nodes(agents: Agents, pods: list[Object]) -> Iterator[Part]:
    def log(pod: Object, *options: str) -> str:
        # Fails at once for a dead node.
        agents.pod(pod["spec"]["nodeName"])
        words = "logs", *place(pod), f"--tail={_LOG_LINES}", *options
        return agents.kubectl.run(*words, timeout_s=agents.timeout_s)

    for node in agents.nodes:
        for name, question in _QUESTIONS.items():
            yield f"{node}/{name}", partial(agents.ask, node, question)
    for pod in pods:
        node, status = pod["spec"].get("nodeName"), pod["status"]
        for each in (
            *status.get("initContainerStatuses", ()),
            *status.get("containerStatuses", ()),
        ):
            if node in agents.nodes and each["name"] in _CONTAINERS:
                read = partial(log, pod, f"--container={each['name']}")
                yield f"{node}/{each['name']}.log", read
                if each["restartCount"]:
                    yield f"{node}/{each['name']}.previous.log", partial(read, "--previous")


def _verify(node: Node) -> str:
    with diagnosis.errors():
        answer = node.diagnosis.Verify(VerifyRequest(), timeout=diagnosis.TIMEOUT_S)
    return f"{printed(answer)[0]}\n"


_QUESTIONS: dict[str, Callable[[Node], str]] = {
    "report.json": lambda node: f"{as_json(diagnosis.answers(node))}\n",
    "status.txt": lambda node: f"{show_part(node, diagnosis.answers(node), '')[0]}\n",
    "verify.txt": _verify,
}


def _json(items: list[Object]) -> str:
    return json.dumps(list(map(redaction.reduced, items)), indent=1, ensure_ascii=False)
