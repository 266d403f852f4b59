"""The problems of the router as entries of a node's list, each with its severity and remedy."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from weave_model import nat_remedies
from weave_model.peer import PeerName
from weave_model.problem import Problem, Severity
from weave_router.core.planner.peer_path import Cause, PathState, PeerPath
from weave_router.node import problems
from weave_router.node.feature import Feature
from weave_router.node.mesh import Mesh
from weave_runtime.problems.problem_list import MAX_OF_KIND, WAIT, read_log

SERVICE = "router"
_WAITS = ("waiting for", "encryption is on: waiting for", "the data plane is being set up")
_OPEN_UDP = "Open UDP 6784 between the nodes in both directions, or 6785 and 6786 with encryption"
_ACCEPT_PROBES = "Accept ICMP and ICMPv6 on the tunnel devices, so that the router can test paths"
_ENCRYPTION = "Run `weave encryption status` on both nodes, which gives the reason for each peer"

REMEDIES: Mapping[str, str] = {
    "address-claimed-twice": (
        "Give each node its own address, also across sites, or remove the peer that is gone"
    ),
    "address-missing": "Give the node this address again, or change --underlay-address of gossip",
    "cluster-range": "Make the pod CIDR of the cluster and the range of weave-net agree",
    "forward-blocked": "Let the host's firewall and routes pass the forwarded packets of pods",
    "kernel-refused": "Load the module or use a kernel with the option; the router tries again",
    "leftover": "Remove what the former network has left, or reboot the node",
    "mesh-blocked": "Open that port between all nodes",
    "name-server-hidden": "Give the node another name server, or install with other ipam.ranges",
    "network-manager": "Tell that program to leave the devices and routes of weave-net alone",
    "not-encrypted": "Run `weave encryption status`, which gives the reason for each peer",
    "not-probed": read_log(SERVICE),
    "outside-blocked": "Unless you intend that, accept forwarded packets of the pod CIDR",
    "pod-outside-range": "Delete these pods, so that they start again with an address of the range",
    "pod-without-network": "Delete these pods, so that they start again with a network",
    "policies-missing": "Solve the problem of npc, and stop the program that removes its table",
    "port-blocked": "Let that chain accept the port",
    "ports-not-tried": "Stop the program that has the port",
    "probes-blocked": _ACCEPT_PROBES,
    "reverse-path-filter": "Turn that filter off on each node that has it",
    "route-overlap": "Remove that route of the host or its device, or use another pod CIDR",
    "rule-first": "Give that rule a preference above 1",
    "service-overlap": "Use a pod CIDR that does not overlap the range of Services",
    "tunnel-blocked": "Open the UDP port in the message between all nodes, in both directions",
    "tunnel-silent": "Run `weave status` on the peers, and open their firewalls",
    "tunnel-source": "Give each node an underlay address from which its packets really come",
    "unchecked": read_log(SERVICE),
    "weave-net": "Finish the move from Weave Net, or delete its pods",
}
_OF_PATHS = {
    Cause.NO_ADDRESS: "Give both nodes an address of their own in the same family",
    Cause.NEEDS_ENCRYPTION: _ENCRYPTION,
    Cause.MODE_UNKNOWN: "Run `weave status` on the peer, whose router may be down",
    Cause.NO_ANSWER_YET: WAIT,
    Cause.TOO_NARROW: "Raise the MTU of the network between the two nodes",
    Cause.REFUSED_HERE: "Let that chain accept the packets of the tunnel",
    Cause.PROBES_REFUSED: _ACCEPT_PROBES,
    Cause.NAT_UNENCRYPTED: nat_remedies.ENCRYPT,
    Cause.NAT_WITHOUT_RELAY: nat_remedies.ADD_RELAY,
    Cause.NAT_BLOCKED: nat_remedies.OPEN_PORTS,
}


def remedies(features: Iterable[Feature]) -> dict[str, str]:
    """All kinds of problems, each with its remedy."""
    return {**REMEDIES, **{kind: text for f in features for kind, text in f.remedies.items()}}


def of_node(
    found: Iterable[problems.Problem], reason: str, features: Iterable[Feature] = ()
) -> Iterator[Problem]:
    """`reason`: why the router is not ready."""
    # What a former network has left explains lost test packets, so it comes before them.
    found = sorted(found, key=lambda each: each.kind != "leftover")
    loses_packets = any(each.kind == "forward-blocked" and each.stops_pods for each in found)
    if reason.startswith(_WAITS):
        yield Problem(SERVICE, "waiting", Severity.WAITING, reason, WAIT)
    elif reason and all(each.text != reason for each in found):
        remedy = "Do what the message says, or correct the address, MTU or option that it names"
        yield Problem(SERVICE, "not-ready", Severity.ERROR, reason, remedy)
    for each in found:
        stops = each.stops_pods or each.text == reason
        is_error = stops or (loses_packets and each.kind == "leftover")
        is_error |= each.kind in ("policies-missing", "pod-without-network")
        severity = Severity.ERROR if is_error else Severity.WARNING
        # Kinds of the cluster come from gossip, which may be of a later release.
        remedy = each.remedy or remedies(features).get(each.kind) or read_log("gossip")
        yield Problem(SERVICE, each.kind, severity, each.text, remedy)


def of_paths(paths: Mapping[PeerName, PeerPath], mesh: Mesh) -> Iterator[Problem]:
    """The faulty paths to reachable peers. gossip reports the other peers."""
    faulty = [
        (peer, path.health)
        for peer, path in paths.items()
        if (path.health.cause or path.health.state is PathState.FAILED) and peer in mesh.present
    ]
    faulty.sort(key=lambda each: each[1].cause is Cause.NO_ANSWER_YET)
    for number, (peer, health) in enumerate(faulty[:MAX_OF_KIND]):
        cause = f"path to {mesh.nicknames.get(peer) or peer}: {health.error or 'failed'}"
        if number + 1 == MAX_OF_KIND < len(faulty):
            cause = f"{len(faulty) - number} more paths have a fault: see `weave status paths`"
        severity = Severity.WAITING if health.cause is Cause.NO_ANSWER_YET else Severity.WARNING
        remedy = _OF_PATHS.get(health.cause or Cause.NO_ANSWER, _OPEN_UDP)
        yield Problem(SERVICE, "path", severity, cause, remedy)
