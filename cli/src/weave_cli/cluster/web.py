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
_FORWARDING = re.compile(r"Forwarding from 127\.0\.0\.1:(\d+)")
# kubectl ends a port-forward if one of its connections breaks.
_ATTEMPTS = 5
_PAUSE_S = 2.0


def web(agents: Agents, options: argparse.Namespace) -> int:
    """Runs until it is interrupted. Raises Unusable."""
    pod, address = (None if options.node else _running(agents)) or _started(agents)
    port, failures = "", 0

    def announce(line: str) -> None:
        nonlocal port, failures
        if local := _FORWARDING.match(line):
            if not port:
                say(f"The page: http://127.0.0.1:{local[1]}/{address['key']}/\nCtrl-C ends it.")
            port, failures = local[1], 0

    while True:
        ports = f"{port or options.port or ''}:{address['port']}"
        words = "port-forward", *place(pod), "--address=127.0.0.1", ports
        try:
            agents.kubectl.run(*words, on_line=announce)
        except Unusable as error:
            failures += 1
            if agents.kubectl.closed.wait(_PAUSE_S if port else 0):
                raise Unusable("the page has ended on its node: run the command again") from error
            if not port or failures == _ATTEMPTS:
                raise
            warn(f"{error}; connecting again")
        else:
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
        if node in serving:
            # This ends the port-forward.
            agents.kubectl.close()

    serving = set[str]()
    for node in agents.candidates():
        lines: queue.Queue[str] = queue.Queue()
        threading.Thread(target=serve, args=(node, lines)).start()
        try:
            first = lines.get(timeout=agents.timeout_s)
        except queue.Empty:
            first = f"no answer in {agents.timeout_s} s"
        if address := _ADDRESS.search(first):
            serving.add(node)
            warn(f"The connections are those of {node}. The pod of web.enabled=true has all.")
            return agents.pods[node], address
        warn(f"{node}: {first}")
    raise Unusable("no node could start the page")
