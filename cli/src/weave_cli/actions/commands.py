"""Commands that change the node or list its parts. Each returns the text to print."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence

from weave.cni.v1 import cni_pb2
from weave.gossip.v1 import gossip_pb2
from weave.ipam.v1 import ipam_pb2
from weave.router.v1 import router_pb2
from weave_cli.actions import containers, sandboxes
from weave_cli.console import terminal, text
from weave_cli.console.failure import Failure
from weave_client import ANSWER_TIMEOUT_S, Node, NotAnswering, ServiceError, errors_of

# These calls wait for other peers, which agree on a ring or take over blocks.
CLUSTER_TIMEOUT_S = 60.0
# A host that runs accepts or refuses a link within this time.
_DIAL_S = 3.0
_DIALLING = gossip_pb2.CONNECTION_STATE_CONNECTING, gossip_pb2.CONNECTION_STATE_PENDING


def connect(node: Node, targets: Sequence[str], *, replace: bool) -> str:
    """Adds targets, or replaces all of them. Warns of hosts that refuse this one."""
    request = gossip_pb2.ConnectRequest(targets=targets, replace=replace)
    with errors_of("gossip"):
        node.gossip.Connect(request, timeout=ANSWER_TIMEOUT_S)
    deadline = time.monotonic() + _DIAL_S
    while True:
        dials = [each for each in _mesh(node).connections if each.outbound]
        if time.monotonic() > deadline or not any(each.state in _DIALLING for each in dials):
            break
        time.sleep(0.1)
    for each in dials:
        if each.settings_differ:
            terminal.warn(text.printable(f"WARNING: no link to {each.address}: {each.last_error}"))
    return ""


def forget(node: Node, targets: Sequence[str]) -> str:
    """Removes targets, and says if some were none."""
    before = _mesh(node).targets
    with errors_of("gossip"):
        node.gossip.Forget(gossip_pb2.ForgetRequest(targets=targets), timeout=ANSWER_TIMEOUT_S)
    gone = sorted({*before} - {*_mesh(node).targets})
    if len(gone) < len(set(targets)):
        said = f"only {' '.join(gone)}" if gone else "nothing"
        terminal.warn(f"{said} was forgotten; `weave status targets` lists the targets")
    return ""


def _mesh(node: Node) -> gossip_pb2.GetStatusResponse:
    request = gossip_pb2.GetStatusRequest(brief=True)
    with errors_of("gossip"):
        status: gossip_pb2.GetStatusResponse = node.gossip.GetStatus(
            request, timeout=ANSWER_TIMEOUT_S
        )
    return status


def prime(node: Node) -> str:
    """Waits until the peers have agreed on a ring."""
    with errors_of("ipam"):
        node.ipam.Prime(ipam_pb2.PrimeRequest(), timeout=CLUSTER_TIMEOUT_S)
    return ""


def rmpeer(node: Node, peers: Sequence[str], *, force: bool) -> str:
    """Takes over the addresses of peers that are gone permanently. Returns one line for each.

    All other peers have to say first which of these addresses they own. So this raises Failure
    while an owner of addresses is unreachable. With `force` all unreachable peers are removed.
    ipam itself waits for a peer without addresses, unless that has left.
    """
    others = _out_of_reach(node, peers)
    if others and not force and (owners := _owners_among(node, others)):
        raise Failure(
            f"{', '.join(owners)} cannot be reached either and may own some of these"
            " addresses: wait until it is back, name it too if it is gone permanently, or add"
            " --force to remove all unreachable peers"
        )
    with errors_of("ipam"):
        # Peers that are removed together do not wait for each other.
        calls = [
            node.ipam.Reclaim.future(ipam_pb2.ReclaimRequest(peer=peer), timeout=CLUSTER_TIMEOUT_S)
            for peer in (*peers, *(others if force else ()))
        ]
        answers = [call.result() for call in calls]
    return "\n".join(f"{each.addresses} IPs taken over from {each.peer}" for each in answers)


def _out_of_reach(node: Node, but: Sequence[str]) -> dict[str, str]:
    """Unreachable peers except those in `but`: name -> text."""
    return {
        peer.name: text.peer(peer.name, peer.nickname)
        for peer in sorted(_mesh(node).peers, key=lambda peer: peer.name)
        if not peer.reachable and not {peer.name, peer.nickname} & set(but)
    }


def _owners_among(node: Node, peers: Mapping[str, str]) -> list[str]:
    """The texts of the peers that have a share. Without a ring, any peer may have one."""
    with errors_of("ipam"):
        status = node.ipam.GetStatus(ipam_pb2.GetStatusRequest(), timeout=ANSWER_TIMEOUT_S)
    owners = {share.peer for family in status.families for share in family.shares}
    return [shown for name, shown in peers.items() if name in owners or not owners]


def check_ipam(node: Node, *, repair: bool) -> tuple[str, int]:
    """Lists leaked and conflicting addresses. The exit status is 1 if any of them remains."""
    request = ipam_pb2.CheckRequest(repair=repair)
    with errors_of("ipam"):
        findings = node.ipam.Check(request, timeout=CLUSTER_TIMEOUT_S).findings
    lines = [
        " ".join(
            [
                f"{finding.kind}:",
                containers.short(finding.key.container_id),
                *finding.addresses,
                *([f"since {text.moment(finding.since_unix_s)}:"] if finding.since_unix_s else []),
                "repaired" if finding.repaired else finding.advice,
            ]
        )
        for finding in findings
    ]
    return "\n".join(lines), int(not all(finding.repaired for finding in findings))


def reset(node: Node, *, force: bool, after_leave: Callable[[], None] = lambda: None) -> str:
    """Hands the addresses of this peer to others. Then removes the plugin from the host, and
    devices, routes and tables from the kernel.

    With `force` it continues after a step that fails.
    """
    lines = []
    try:
        with errors_of("ipam"):
            left = node.ipam.Leave(ipam_pb2.LeaveRequest(), timeout=CLUSTER_TIMEOUT_S)
        lines.append(f"{left.addresses} IPs handed over to other peers")
    except NotAnswering as failure:
        if not force:
            raise Failure(
                f"weave is not running; unable to remove from cluster ({failure});"
                " --force removes the network configuration anyway"
            ) from failure
        lines.append(f"not removed from the cluster: {failure}")
    except ServiceError as failure:
        if not force:
            raise Failure(
                f"{failure}; --force removes the network configuration anyway"
            ) from failure
        lines.append(f"not removed from the cluster: {failure}")
    after_leave()
    try:
        with errors_of("cni-shim"):
            withdrawn = node.cni.Withdraw(cni_pb2.WithdrawRequest(), timeout=ANSWER_TIMEOUT_S)
        lines += [f"removed: {path}" for path in withdrawn.removed]
    except ServiceError as failure:
        if not force:
            raise
        lines.append(f"conflist and executables were not removed: {failure}")
    with errors_of("router"):
        response = node.router.Reset(router_pb2.ResetRequest(), timeout=CLUSTER_TIMEOUT_S)
    lines += [f"removed: {path}" for path in sandboxes.let_go_of_all()]
    lines += [f"left as it is: {switch}" for switch in response.left]
    lines.append("now stop the services, then remove their files with `weave reset --files`")
    return "\n".join(lines)


def expose(node: Node) -> str:
    """Lets the host reach pods. Returns the host's addresses in the pod network."""
    with errors_of("router"):
        response = node.router.Expose(router_pb2.ExposeRequest(), timeout=CLUSTER_TIMEOUT_S)
    return " ".join(response.addresses)


def hide(node: Node) -> str:
    """Keeps the host from reaching pods. Returns the addresses that the host had."""
    with errors_of("router"):
        response = node.router.Hide(router_pb2.HideRequest(), timeout=CLUSTER_TIMEOUT_S)
    return " ".join(response.addresses)


def switch_fast_path(node: Node, *, on: bool) -> str:
    """Lets known connections use the fast path, or keeps them from it."""
    request = router_pb2.SwitchFastPathRequest(on=on)
    with errors_of("router"):
        node.router.SwitchFastPath(request, timeout=CLUSTER_TIMEOUT_S)
    return ""
