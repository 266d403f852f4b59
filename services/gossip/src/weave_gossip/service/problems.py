"""The problems of the mesh, for the status. No I/O."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from weave_gossip.core.status import Connection, ConnectionState, PeerView, QuarantinedDocument
from weave_model.peer import PeerName
from weave_model.problem import Problem, Severity
from weave_model.version import OLDEST_LIVE, is_too_old
from weave_runtime.metrics.gathering import NO_ANSWER
from weave_runtime.problems.problem_list import failing, read_log, some

SERVICE = "gossip"
# ipam's reason for the quarantine of such a document, in the words of Weave Net.
_OTHER_RANGE = "Incompatible IP allocation ranges"
# How the error of a dial begins if it has not arrived. A Node without an agent refuses instead.
_SILENCE = (
    "no connection within",
    "connection timed out",
    "no route to host",
    "network is unreachable",
    "permission denied",
    "operation not permitted",
)


def of_node(collision: str, shared_address: str, store_error: str) -> Iterator[Problem]:
    """The faults of this peer itself. Each argument is a cause, or empty."""
    faults = (
        ("name-collision", collision, "Stop the copy, and delete its state before it starts again"),
        (
            "shared-address",
            shared_address,
            "Give each kubelet a --node-ip that the others reach, or delete a Node that is gone",
        ),
        ("store", store_error, "Make room on the disk of the state, or repair the store"),
    )
    for kind, cause, remedy in faults:
        if cause:
            yield Problem(SERVICE, kind, Severity.ERROR, cause, remedy)


def of_links(
    connections: Sequence[Connection], peers: Collection[PeerView], nodes: Iterable[str], port: int
) -> Iterator[Problem]:
    """`nodes`: those with a working agent that the mesh does not reach."""
    is_alone = all(each.state is not ConnectionState.ESTABLISHED for each in connections)
    failed = [each for each in connections if each.last_error]
    for each in failed:
        if each.settings_differ:
            yield Problem(
                SERVICE,
                "settings-differ",
                Severity.ERROR if is_alone else Severity.WARNING,
                f"no link to {each.address}: {each.last_error}",
                "Give both nodes the same mesh secret, cluster id and address range",
            )
    away = sorted({p.nickname or str(p.name) for p in peers if not p.reachable}.union(nodes))
    silent = [each for each in failed if each.last_error.startswith(_SILENCE)]
    if is_alone and silent:
        first = min(silent, key=lambda each: each.address)
        yield Problem(
            SERVICE,
            "mesh-silent",
            Severity.ERROR,
            f"no other node answers on TCP {first.address.rpartition(':')[2]} "
            f"({first.address}: {first.last_error})",
            "Open that port between all nodes, in their firewalls and security groups, and see "
            "that the other nodes run",
        )
    if away:
        yield Problem(
            SERVICE,
            "peers-unreachable",
            Severity.WARNING,
            f"the mesh does not reach {some(away)}",
            f"Start their agents, or open TCP {port} to them; `weave status connections` has the "
            "errors. Remove a node that is gone permanently",
        )


def of_versions(peers: Iterable[PeerView]) -> Iterator[Problem]:
    """Names the reachable peers whose release this one cannot work with."""
    old = sorted(
        f"{peer.nickname or peer.name} ({peer.software_version})"
        for peer in peers
        if peer.reachable and is_too_old(peer.software_version)
    )
    if old:
        yield Problem(
            SERVICE,
            "old-peers",
            Severity.WARNING,
            f"peers run a release that is too old for this node: {some(old)}",
            f"Upgrade them to {OLDEST_LIVE} first. Until then, traffic with them may fail",
        )


def of_documents(
    documents: Iterable[QuarantinedDocument], peers: Mapping[PeerName, PeerView]
) -> Iterator[Problem]:
    """The documents that a service of this node has rejected."""
    for each in documents:
        writer = each.id.writer
        if _OTHER_RANGE in each.reason:
            name = f"{writer}({peers[writer].nickname if writer in peers else ''})"
            cause = f"{name} has another address range: {each.reason}"
            remedy = "Reset the node with the wrong range, and start it with that of the others"
            yield Problem(SERVICE, "other-range", Severity.ERROR, cause, remedy)
        else:
            cause = f"document {each.id.topic}/{each.id.key} of {writer}: {each.reason}"
            remedy = "Run the same release on both nodes, and read the logs of that peer"
            yield Problem(SERVICE, "quarantined-document", Severity.WARNING, cause, remedy)


def of_others(lines: Iterable[str]) -> Iterator[Problem]:
    """Those of the services without a status of their own, from `gather_failures`."""
    for line in lines:
        service, _, cause = line.partition(": ")
        if cause.startswith(NO_ANSWER):
            yield Problem(service, "no-answer", Severity.WARNING, cause, read_log(service))
        else:
            yield from failing(service, [cause])
