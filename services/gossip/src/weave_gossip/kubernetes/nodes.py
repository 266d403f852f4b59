"""Reads the Nodes of the cluster, and derives departed peers from them. No I/O.

Name and UID identify a Node. Addresses do not, because several nodes may share a virtual one.
"""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from weave_gossip.core.status import PeerView
from weave_gossip.driver.node_facts import NodeFacts
from weave_kubernetes.survey import WORKS
from weave_kubernetes.taints import is_not_ready
from weave_model.peer import PeerName


def parse_node(item: Mapping[str, Any]) -> NodeFacts:
    """Reads a Node with its internal addresses, or else its external ones. Ignores host names."""
    given: dict[str, list[str]] = {"InternalIP": [], "ExternalIP": []}
    for entry in _entries(item, "addresses"):
        kind, text = str(entry.get("type")), str(entry.get("address"))
        if kind in given and _is_address(text):
            given[kind].append(str(ipaddress.ip_address(text)))
    addresses = given["InternalIP"] or given["ExternalIP"]
    external = tuple(each for each in dict.fromkeys(given["ExternalIP"]) if each not in addresses)
    metadata = item["metadata"]
    return NodeFacts(
        metadata["name"], str(metadata.get("uid", "")), tuple(dict.fromkeys(addresses)), external
    )


@dataclass(frozen=True, slots=True)
class NodeSeen:
    """The parts of a Node object that are kept. The whole object has tens of kilobytes.

    `serves`: the Node is ready, and its status says that this pod network works.
    """

    facts: NodeFacts
    serves: bool


def see(item: Mapping[str, Any]) -> NodeSeen:
    """Reads a Node."""
    return NodeSeen(parse_node(item), _serves(item))


def departed(nodes: Mapping[str, NodeFacts], peers: Iterable[PeerView]) -> frozenset[PeerName]:
    """Unreachable peers whose machine is no longer in the cluster.

    A Node that was registered again under its name is the same machine, unless another peer now
    runs on it. A peer has also departed if another peer is reachable on its Node: then the machine
    came back without its state.
    """
    peers = list(peers)
    if all(peer.reachable for peer in peers):
        return frozenset()
    uids = {node.uid: node.name for node in nodes.values()}
    taken = {uids[peer.node_uid] for peer in peers if peer.node_uid in uids}
    present = {peer.node_uid for peer in peers if peer.reachable}

    def is_gone(peer: PeerView) -> bool:
        if peer.node_uid in uids:
            return peer.node_uid in present
        return peer.nickname not in nodes or peer.nickname in taken

    return frozenset(
        peer.name
        for peer in peers
        if not peer.is_self and not peer.reachable and peer.node_uid and is_gone(peer)
    )


def deleted(
    nodes: Mapping[str, NodeFacts], names: Iterable[str], peers: Iterable[PeerView]
) -> list[str]:
    """Returns the names without a Node, and those of Nodes on which a reachable peer runs.

    It is for peers that are not in `peers`. If another peer runs on their Node, their machine was
    replaced.
    """
    taken = {peer.nickname for peer in peers if peer.reachable}
    return [name for name in names if name not in nodes or name in taken]


def _serves(item: Mapping[str, Any]) -> bool:
    found = {str(each.get("type")): each for each in _entries(item, "conditions")}
    network = found.get("NetworkUnavailable") or {}
    ready = (found.get("Ready") or {}).get("status") == "True"
    # An agent that was taken off its Node has left the condition, and the taint.
    taints = (item.get("spec") or {}).get("taints") or ()
    if any(map(is_not_ready, taints)):
        return False
    return ready and network.get("status") == "False" and network.get("reason") == WORKS


def unreached(
    nodes: Iterable[NodeFacts], own_name: str, peers: Iterable[PeerView]
) -> list[NodeFacts]:
    """Nodes without a reachable peer."""
    reachable = [peer for peer in peers if peer.reachable]
    known = {peer.node_uid for peer in reachable} | {peer.nickname for peer in reachable}
    return [
        node
        for node in nodes
        if node.name != own_name and node.uid not in known and node.name not in known
    ]


def _entries(item: Mapping[str, Any], name: str) -> list[Mapping[str, Any]]:
    """The entries of a list in the status. Ignores entries of an unknown form."""
    status = item.get("status")
    entries = status.get(name) if isinstance(status, dict) else None
    return [each for each in entries if isinstance(each, dict)] if isinstance(entries, list) else []


def _is_address(text: str) -> bool:
    try:
        return not ipaddress.ip_address(text).is_link_local
    except ValueError:
        return False
