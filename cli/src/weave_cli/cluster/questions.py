"""`kubectl weave why`, `flows` and `policy`: asks the right nodes, and joins their answers."""

from __future__ import annotations

import argparse
import threading
from collections.abc import Callable, Sequence

import msgspec

from weave_cli.cluster import record
from weave_cli.cluster.agents import Agents
from weave_cli.cluster.asking import ask_all, told
from weave_cli.cluster.flow_table import FlowTable
from weave_cli.cluster.names import own_namespace, resolve
from weave_cli.console.failure import Unusable
from weave_cli.console.terminal import say, warn
from weave_cli.policies import staged as node_staged
from weave_cli.policies import traffic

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
    verb = ["why", *["--live"] * options.live] if is_why else ["policy", "explain"]
    for node in agents.candidates(source.node, target.node):
        try:
            done = agents.answer(node, *verb, source.word, target.word, target.port)
        except Unusable as error:
            warn(f"{node}: {error}")
        else:
            warn(f"{node} answers:")
            say(done.out.rstrip())
            return done.status
    return 2


def on_all(agents: Agents, *words: str) -> int:
    """Prints the answer of each node."""
    return _gather(agents, words, lambda node, out: say(f"== {node}\n{out}"))


def drops(agents: Agents, options: argparse.Namespace) -> int:
    """The blocked connections of each node."""
    if options.follow:
        return _follow(
            agents, ["policy", "drops"], lambda node, line: say(f"{node}  {line.rstrip()}")
        )
    return on_all(agents, "policy", "drops")


def staged(agents: Agents, options: argparse.Namespace) -> int:
    """The sums of all nodes."""
    found: list[node_staged.Staged] = []

    def add(_: str, out: str) -> None:
        try:
            found.extend(msgspec.json.decode(out, type=list[node_staged.Staged]))
        except msgspec.DecodeError as error:
            raise Unusable(f"this command cannot read its list: {error!r}") from error

    status = _gather(agents, ["policy", "staged", "--output=json"], add)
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
    words = ["flows", "--output=json", f"--pod={options.pod}", *["--dropped"] * options.dropped]
    if options.namespace and not options.pod:
        words.append(f"--namespace={options.namespace}")
    table = FlowTable(agents, options)
    status = (_follow if options.follow else _gather)(agents, words, table.add)
    table.flush()
    return status


def _gather(agents: Agents, words: Sequence[str], show: Callable[[str, str], None]) -> int:
    """Returns the highest exit status. That of a node without an answer is 2."""
    return told(*ask_all(agents, words, show))


def _follow(agents: Agents, words: Sequence[str], show: Callable[[str, str], None]) -> int:
    """Runs until no node answers any more."""
    if (count := len(agents.nodes)) > agents.parallel:
        raise Unusable(
            f"--follow runs one kubectl for each of {count} nodes: "
            f"choose some with --node, or allow it with --parallel={count}"
        )
    turn = threading.Lock()

    def follow(node: str) -> None:
        def on_line(line: str) -> None:
            with turn:
                show(node, line)

        try:
            cause = agents.weave(node, *words, "--follow", on_line=on_line).cause
        except Unusable as error:
            cause = str(error)
        if not agents.kubectl.closed.wait(_INTERRUPT_S):
            warn(f"{node} is not followed: {cause}")

    list(agents.each(follow, agents.nodes))
    return 2
