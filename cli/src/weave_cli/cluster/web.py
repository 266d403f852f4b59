"""`kubectl weave web`: serves the web UI of a pod on this machine, with the map of all nodes."""

from __future__ import annotations

import argparse

import msgspec

from weave_cli.cluster.agents import Agents
from weave_cli.cluster.record import read_record
from weave_cli.console.failure import Unusable
from weave_cli.console.terminal import say
from weave_cli.policies.record.blame import excused
from weave_cli.policies.record.facts import Facts
from weave_cli.sources.kubectl import Kubectl
lazy from weave_cli.cluster.facts import read_facts
lazy from weave_cli.cluster.web_pods import Pages
lazy from weave_cli.cluster.web_proxy import Proxy
lazy from weave_cli.web.drawing import Drawing, draw, period_of


def web(agents: Agents, options: argparse.Namespace) -> int:
    """Runs until it is interrupted. Raises Unusable."""
    asking = agents.kubectl.another()

    def ask(minutes: int, namespace: str) -> bytes | None:
        nonlocal asking
        asking = agents.kubectl.another()
        try:
            return msgspec.json.encode(_drawing(asking, options, minutes, namespace))
        except Unusable as error:
            # The pod of `web.enabled` reaches the nodes for a user who may not.
            return None if pages.is_permanent else msgspec.json.encode(Drawing(off=str(error)))
        finally:
            asking.close()

    try:
        with Proxy(options.port or 0, ask) as proxy:
            pages = Pages(proxy, options)
            with proxy.serving():
                pages.keep(agents, lambda: say(f"The page: {proxy.url}\nCtrl-C ends it."))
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
