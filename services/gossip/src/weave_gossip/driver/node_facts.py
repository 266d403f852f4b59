"""What gossip knows of a Node of Kubernetes."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class NodeFacts:
    """One Node. `addresses` are IP addresses, preferred first."""

    name: str
    uid: str
    addresses: tuple[str, ...]
    # Its ExternalIPs that are not among `addresses`.
    external: tuple[str, ...] = ()
