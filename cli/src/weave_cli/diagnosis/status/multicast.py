"""`weave status multicast`: the groups, their members on this node, and other nodes with some."""

from __future__ import annotations

from weave_cli.console.text import printable
from weave_cli.diagnosis.why.ends import name_of
from weave_cli.diagnosis.why.group import read
from weave_cli.sources.answers import Answers, nicknames_of
from weave_client import Node


def status(node: Node, answers: Answers) -> str:
    """Each group, with its members below it. Raises ServiceError."""
    found, pods = read(node)
    if found.off:
        return f"No multicast on this node: {printable(found.off)}."
    names = {a.partition("/")[0]: name_of(pod) for pod in pods for a in pod.attachment.addresses}
    nicknames, lines = nicknames_of(answers), []
    for group in found.groups:
        lines.append(group.address)
        lines += [f"  pod   {each} {names.get(each, '')}".rstrip() for each in group.members]
        if group.peers:
            lines.append(f"  nodes {', '.join(sorted(nicknames.get(p) or p for p in group.peers))}")
    if found.refused:
        lines.append(f"Memberships past a limit: {found.refused}. See the router's log.")
    return "\n".join(map(printable, lines)) or "This node knows no members of groups."
