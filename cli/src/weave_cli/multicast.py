"""`weave status multicast`: the groups, their members on this node, and other nodes with some."""

from __future__ import annotations

from weave.router.v1 import router_pb2 as pb
from weave_cli.answers import Answers, nicknames_of
from weave_cli.text import printable
from weave_cli.why.ends import name_of
from weave_cli.why.facts import Item
from weave_client import ANSWER_TIMEOUT_S, Node, errors_of


def read(node: Node) -> tuple[pb.ListGroupsResponse, list[Item]]:
    """The groups and the pods of a node. Raises ServiceError."""
    with errors_of("router"):
        groups = node.router.ListGroups(pb.ListGroupsRequest(), timeout=ANSWER_TIMEOUT_S)
        pods = node.router.ListAttachments(pb.ListAttachmentsRequest(), timeout=ANSWER_TIMEOUT_S)
    return groups, list(pods.items)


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
