"""`kubectl weave why`, `flows` and `policy`: asks the right nodes, and joins their answers."""

from __future__ import annotations

import argparse
import json
import re
import threading
from collections.abc import Callable, Sequence

import msgspec

from weave_cli import flows as node_flows
from weave_cli import policy_files, text, traffic
from weave_cli import staged as node_staged
from weave_cli.cluster.agents import Agents
from weave_cli.cluster.names import own_namespace, resolve
from weave_cli.failure import Unusable
from weave_cli.terminal import say, warn
from weave_client import Flow

# Ctrl-C reaches kubectl first, and that is no fault of a node.
_INTERRUPT_S = 0.5
_DOCUMENT = re.compile(r"^standard input: document (\d+)")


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
            is_unknown = target.is_domain and f"{target.word!r} is neither" in str(error)
            is_old = is_unknown and "domain name" not in str(error)
            warn(f"{node}: {'its agent is too old for domain names' if is_old else error}")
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


def dry_run(agents: Agents, options: argparse.Namespace) -> int:
    """All nodes say the same about pods, but each knows only its own running connections."""
    documents = policy_files.read([*options.files, *options.filename], recursive=options.recursive)
    if not documents:
        raise Unusable("name a file or folder with policies, or - for standard input")
    namespace = options.namespace or own_namespace(agents)
    words = ["policy", "dry-run", "-", f"--namespace={namespace}", f"--limit={options.limit}"]
    told: set[str] = set()

    def show(_: str, out: str) -> None:
        for paragraph in out.strip().split("\n\n"):
            if paragraph not in told:
                told.add(paragraph)
                say(f"{paragraph}\n")

    return _gather(agents, words + ["--delete"] * options.delete, show, documents)


def flows(agents: Agents, options: argparse.Namespace) -> int:
    """One table for all nodes."""
    words = ["flows", "--output=json", f"--pod={options.pod}", *["--dropped"] * options.dropped]
    columns = text.Columns()
    rows: list[Sequence[str]] = [("NODE", *node_flows.COLUMNS)] if options.output == "text" else []

    def flush() -> None:
        for line in columns.lines(rows):
            say(line)
        rows.clear()

    def show(node: str, out: str) -> None:
        try:
            for line in out.splitlines():
                if options.output == "json":
                    say(json.dumps({"node": node} | json.loads(line)))
                else:
                    rows.append((node, *node_flows.row(msgspec.json.decode(line, type=Flow))))
        except (ValueError, TypeError, msgspec.DecodeError) as error:
            raise Unusable(f"this command cannot read its connections: {error!r}") from error
        if options.follow:
            flush()

    status = _follow(agents, words, show) if options.follow else _gather(agents, words, show)
    flush()
    return status


def _gather(
    agents: Agents,
    words: Sequence[str],
    show: Callable[[str, str], None],
    documents: Sequence[policy_files.Document] = (),
) -> int:
    """Returns the highest exit status. That of a node without an answer is 2."""
    stdin = "".join(map(_as_yaml, documents))
    status = 0
    missing: dict[str, list[str]] = {}
    for node, done in agents.each(lambda n: agents.answer(n, *words, stdin=stdin), agents.nodes):
        try:
            if isinstance(done, Unusable):
                raise done
            show(node, done.out)
        except Unusable as error:
            cause = _DOCUMENT.sub(lambda found: documents[int(found[1]) - 1].place, str(error))
            if "invalid choice: 'staged'" in cause:
                cause = "the agent is too old for this question"
            missing.setdefault(cause, []).append(node)
            continue
        status = max(status, done.status)
        if done.err:
            warn(f"{node}: {done.cause}")
    for cause, nodes in missing.items():
        warn(f"no answer from {', '.join(nodes)}: {cause}")
    return 2 if missing else status


def _as_yaml(document: policy_files.Document) -> str:
    """JSON escapes an emoji as a surrogate pair, which libyaml refuses."""
    plain = json.dumps(json.loads(document.object), ensure_ascii=False)
    escaped = re.sub(r"[^ -~]", lambda found: f"\\U{ord(found[0]):08x}", plain)
    return f"---\n{escaped}\n"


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
