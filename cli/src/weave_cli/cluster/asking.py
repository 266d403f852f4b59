"""Asks all nodes the same question."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Sequence

from weave_cli.cluster.agents import Agents
from weave_cli.console.failure import Unusable
from weave_cli.console.terminal import warn
from weave_cli.policies import policy_files

_DOCUMENT = re.compile(r"standard input: document (\d+)")


def ask_all(
    agents: Agents,
    words: Sequence[str],
    take: Callable[[str, str], None],
    documents: Sequence[policy_files.Document] = (),
) -> tuple[int, dict[str, str]]:
    """Gives the output of each node to `take`, which may raise Unusable. Returns the
    highest exit status, and the cause for each node without an answer."""

    stdin = "".join(map(_as_yaml, documents))
    status, missing = 0, {}
    answers = agents.each(lambda n: agents.answer(n, *words, stdin=stdin), agents.nodes)
    for node, done in answers:
        try:
            if isinstance(done, Unusable):
                raise done
            take(node, done.out)
        except Unusable as error:
            missing[node] = with_places(str(error), documents)
            continue
        status = max(status, done.status)
        if done.err:
            warn(f"{node}: {done.cause}")
    return status, missing


def with_places(text: str, documents: Sequence[policy_files.Document]) -> str:
    """A node has read the documents from its standard input. This names the user's files."""
    return _DOCUMENT.sub(lambda found: documents[int(found[1]) - 1].place, text)


def told(status: int, missing: dict[str, str]) -> int:
    """Names the nodes without an answer. With one, the exit status is 2."""
    by_cause: dict[str, list[str]] = {}
    for node, cause in missing.items():
        by_cause.setdefault(cause, []).append(node)
    for cause, nodes in by_cause.items():
        warn(f"no answer from {', '.join(nodes)}: {cause}")
    return 2 if missing else status


def _as_yaml(document: policy_files.Document) -> str:
    """JSON escapes an emoji as a surrogate pair, which libyaml refuses."""
    plain = json.dumps(json.loads(document.object), ensure_ascii=False)
    escaped = re.sub(r"[^ -~]", lambda found: f"\\U{ord(found[0]):08x}", plain)
    return f"---\n{escaped}\n"
