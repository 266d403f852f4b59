"""`kubectl weave web`: forwards the web UI of a pod to this machine."""

from __future__ import annotations

import argparse
import queue
import re
import threading

from weave_cli.cluster.agents import Agents, is_ready, place
from weave_cli.failure import Unusable
from weave_cli.terminal import say, warn
from weave_kubernetes.answers import Object

_ADDRESS = re.compile(r"http://127\.0\.0\.1:(?P<port>\d+)/(?P<key>[\w-]+)/")
_FORWARDING = re.compile(r"Forwarding from (127\.0\.0\.1:\d+)")


def web(agents: Agents, options: argparse.Namespace) -> int:
    """Runs until it is interrupted. Raises Unusable."""
    pod, address = (None if options.node else _running(agents)) or _started(agents)

    def announce(line: str) -> None:
        if local := _FORWARDING.match(line):
            say(f"The page: http://{local[1]}/{address['key']}/\nCtrl-C ends it.")

    ports = f"{options.port or ''}:{address['port']}"
    agents.kubectl.run("port-forward", *place(pod), "--address=127.0.0.1", ports, on_line=announce)
    return 0


def _running(agents: Agents) -> tuple[Object, re.Match[str]] | None:
    """The pod of `web.enabled`."""
    pods = agents.kubectl.objects("pods", agents.namespace, labels=f"app={agents.name}-web")
    for pod in filter(is_ready, pods):
        try:
            log = agents.kubectl.run("logs", *place(pod), timeout_s=agents.timeout_s)
        except Unusable as error:
            warn(str(error))
            continue
        if address := _ADDRESS.search(log):
            return pod, address
    return None


def _started(agents: Agents) -> tuple[Object, re.Match[str]]:
    def serve(node: str, lines: queue.Queue[str]) -> None:
        try:
            lines.put(agents.weave(node, "web", "--port=0", on_line=lines.put).cause)
        except Unusable as error:
            lines.put(str(error))

    for node in agents.candidates():
        lines: queue.Queue[str] = queue.Queue()
        threading.Thread(target=serve, args=(node, lines)).start()
        try:
            first = lines.get(timeout=agents.timeout_s)
        except queue.Empty:
            first = f"no answer in {agents.timeout_s} s"
        if address := _ADDRESS.search(first):
            warn(f"The connections are those of {node}. The pod of web.enabled=true has all.")
            return agents.pods[node], address
        warn(f"{node}: {first}")
    raise Unusable("no node could start the page")
