"""`kubectl weave web`: serves the web UI of a pod on this machine, with the map of all nodes."""

from __future__ import annotations

import argparse
import queue
import re
import threading

import msgspec

from weave_cli.cluster.agents import Agents, is_ready, place, place_of_agent
from weave_cli.cluster.facts import read_facts
from weave_cli.cluster.record import read_record
from weave_cli.cluster.web_proxy import Proxy
from weave_cli.console.failure import Unusable
from weave_cli.console.terminal import say, warn
from weave_cli.policies.record.blame import excused
from weave_cli.policies.record.facts import Facts
from weave_cli.sources.kubectl import Kubectl
from weave_cli.web.drawing import Drawing, draw, period_of
from weave_kubernetes.answers import Object

_ADDRESS = re.compile(r"http://127\.0\.0\.1:(?P<port>\d+)/(?P<key>[\w-]+)/")
_FORWARDING = re.compile(r"Forwarding from 127\.0\.0\.1:(\d+)")
# kubectl ends a port-forward if one of its connections breaks.
_ATTEMPTS = 5
_PAUSE_S = 2.0


def web(agents: Agents, options: argparse.Namespace) -> int:
    """Runs until it is interrupted. Raises Unusable."""
    permanent = None if options.node else _running(agents)
    asking = agents.kubectl.another()

    def ask(minutes: int, namespace: str) -> bytes | None:
        nonlocal asking
        asking = agents.kubectl.another()
        try:
            return msgspec.json.encode(_drawing(asking, options, minutes, namespace))
        except Unusable as error:
            # The pod of `web.enabled` reaches the nodes for a user who may not.
            return None if permanent else msgspec.json.encode(Drawing(off=str(error)))
        finally:
            asking.close()

    try:
        with Proxy(options.port or 0, ask) as proxy:
            pod, address = permanent or _started(agents)
            with proxy.serving(address["key"]):
                return _forward(agents, pod, address, proxy)
    finally:
        asking.close()


def _drawing(
    kubectl: Kubectl, options: argparse.Namespace, minutes: int, namespace: str
) -> Drawing:
    # Nodes and agents come and go while the page is open. `--node` chooses only its pod.
    agents = Agents(kubectl, argparse.Namespace(**vars(options) | {"node": []}))
    joined, missing = read_record(agents, namespace, period_of(minutes))
    try:
        facts = read_facts(agents, {e for link in joined.links for e in link.namespaces}, [])
    except Unusable as error:
        facts = Facts()
        joined.remarks.append(f"the map knows no Services and no API server: {error}")
    return draw(excused(joined, facts), facts, namespace, missing)


def _forward(agents: Agents, pod: Object, address: re.Match[str], proxy: Proxy) -> int:
    has_begun, failures = False, 0

    def announce(line: str) -> None:
        nonlocal has_begun, failures
        if local := _FORWARDING.match(line):
            proxy.forwarded = int(local[1])
            if not has_begun:
                say(f"The page: http://127.0.0.1:{proxy.port}/{address['key']}/\nCtrl-C ends it.")
            has_begun, failures = True, 0

    words = "port-forward", *place(pod), "--address=127.0.0.1", f":{address['port']}"
    while True:
        try:
            agents.kubectl.run(*words, on_line=announce)
        except Unusable as error:
            proxy.forwarded = 0
            failures += 1
            if agents.kubectl.closed.wait(_PAUSE_S if has_begun else 0):
                raise Unusable("the page has ended on its node: run the command again") from error
            if not has_begun or failures == _ATTEMPTS:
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
            program = "from weave_cli.__main__ import main; sys.exit(main())", "web", "--port=0"
            where = place_of_agent(agents.pod(node))
            lines.put(agents.kubectl.python(where, *program, timeout_s=0, on_line=lines.put).cause)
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
            warn(f"The map has all nodes. The table of connections has only those of {node}.")
            return agents.pods[node], address
        warn(f"{node}: {first}")
    raise Unusable("no node could start the page")
