"""`kubectl weave why`, `flows` and `policy`: asks the right nodes, and joins their answers."""

from __future__ import annotations

import argparse
import threading
from collections.abc import Callable, Iterator
from functools import partial

from weave.diagnosis.v1.diagnosis_pb2 import WhyRequest
from weave_cli.cluster import record
from weave_cli.cluster.agents import Agents
from weave_cli.cluster.asking import ask_all, told
from weave_cli.cluster.flow_table import FlowTable
from weave_cli.cluster.names import own_namespace, resolve
from weave_cli.console.failure import Unusable
from weave_cli.console.terminal import say, warn
from weave_cli.diagnosis.why.printing import printed
from weave_cli.policies import flows as node_flows
from weave_cli.policies import policy, traffic
from weave_cli.policies import staged as node_staged
from weave_cli.sources import diagnosis
from weave_client import Node

# Ctrl-C reaches kubectl first, and that is no fault of a node.
_INTERRUPT_S = 0.5


def connection(agents: Agents, options: argparse.Namespace) -> int:
    """`why` and `policy explain`, on the node of the source if that answers."""
    is_why = options.command == "why"
    source = resolve(agents, options.source, options.namespace)
    target = resolve(
        agents, options.destination, options.namespace, options.port, services=is_why, domains=True
    )
    traffic.parse(target.port)

    def question(node: Node) -> tuple[str, int]:
        if not is_why:
            return policy.explain(node, source.word, target.word, target.port)
        request = WhyRequest(
            source=source.word, destination=target.word, port=target.port, live=options.live
        )
        return printed(diagnosis.why(node, request))

    for node in agents.candidates(source.node, target.node):
        try:
            text, status = agents.ask(node, question)
        except Unusable as error:
            warn(f"{node}: {error}")
        else:
            warn(f"{node} answers:")
            say(text)
            return status
    return 2


def on_all(agents: Agents, question: Callable[[Node], tuple[str, int]]) -> int:
    """Prints the text for each node, and returns the highest exit status."""
    worst, missing = 0, dict[str, str]()
    for node, (text, status) in ask_all(agents, question, missing):
        say(f"== {node}\n{text}\n")
        worst = max(worst, status)
    return told(worst, missing)


def drops(agents: Agents, options: argparse.Namespace) -> int:
    """The blocked connections of each node."""
    if options.follow:
        return _follow(agents, policy.followed_drops, lambda node, line: say(f"{node}  {line}"))
    return on_all(agents, partial(policy.drops, follow=False))


def staged(agents: Agents, options: argparse.Namespace) -> int:
    """The sums of all nodes."""
    missing: dict[str, str] = {}
    found = [each for _, listed in ask_all(agents, node_staged.read, missing) for each in listed]
    status = told(0, missing)
    if found or not status:
        say(node_staged.render(found, options.output))
    return status


def flows(agents: Agents, options: argparse.Namespace) -> int:
    """One table for all nodes."""
    if options.pod and "/" not in options.pod:
        options.pod = f"{options.namespace or own_namespace(agents)}/{options.pod}"
    if options.all_namespaces:
        options.namespace = ""
    if options.since:
        return record.flows(agents, options)
    if options.pod:
        options.namespace = ""
    table, missing = FlowTable(agents, options), dict[str, str]()
    question = partial(node_flows.judged_flows, arguments=options)
    if options.follow:
        return _follow(agents, question, table.add)
    for node, (listed,) in ask_all(agents, lambda each: list(question(each)), missing):
        table.add(node, listed)
    status = told(0, missing)
    table.flush()
    return status


def _follow[V](
    agents: Agents, watch: Callable[[Node], Iterator[V]], show: Callable[[str, V], None]
) -> int:
    """Runs until no node answers any more."""
    if (count := len(agents.nodes)) > agents.parallel:
        raise Unusable(
            f"--follow runs one kubectl for each of {count} nodes: "
            f"choose some with --node, or allow it with --parallel={count}"
        )
    turn = threading.Lock()

    def follow(node: str) -> None:
        def show_all(services: Node) -> str:
            for each in watch(services):
                with turn:
                    show(node, each)
            return "the connection has ended"

        try:
            cause = agents.ask(node, show_all, limit_s=None)
        except Unusable as error:
            cause = str(error)
        if not agents.kubectl.closed.wait(_INTERRUPT_S):
            warn(f"{node} is not followed: {cause}")

    list(agents.each(follow, agents.nodes))
    return 2
