"""`weave verify`: prints each difference between the kernel and the services."""

from __future__ import annotations

import time
from dataclasses import dataclass, replace

from weave.diagnosis.v1.diagnosis_pb2 import VerifyResponse
from weave_cli.console.failure import Unusable
from weave_cli.diagnosis.verify import firewall, interfaces, ways
from weave_cli.diagnosis.verify.beliefs import Beliefs, read
from weave_cli.diagnosis.verify.printing import printed
from weave_cli.diagnosis.verify.seen import Seen
from weave_client import Node, ServiceError

# The services carry out changes in less time.
_PAUSE_S = 1.0


@dataclass(frozen=True, slots=True)
class Comparison:
    """The result of one look."""

    beliefs: Beliefs
    seen: Seen
    differences: tuple[str, ...]


def verify(node: Node) -> tuple[str, int]:
    """One line for each difference. Exit status 1: there is one. Raises Unusable."""
    return printed(compare(node))


def compare(node: Node) -> VerifyResponse:
    """Reads the kernel of this machine. Raises Unusable."""
    try:
        found = _compare(node)
        differences = found.differences
        if differences:
            # Pods come and go all the time. Only what a second look shows, too, is a difference.
            time.sleep(_PAUSE_S)
            found = _compare(node)
            differences = tuple(each for each in found.differences if each in differences)
    except ServiceError as error:
        raise Unusable(str(error)) from error
    nodes = sum(1 for _ in found.beliefs.peers())
    return VerifyResponse(
        differences=differences, interfaces=len(found.beliefs.pods), other_nodes=nodes
    )


def _compare(node: Node) -> Comparison:
    # Its import takes longer than most commands.
    from weave_cli.diagnosis.verify import kernel_reader, tables

    beliefs = read(node)
    addresses = [address for pod in beliefs.pods for address in pod.addresses]
    blocks = [ways.probe(block) for peer in beliefs.peers() for block in peer.blocks]
    seen = replace(
        kernel_reader.look([*addresses, *blocks]), tables=tables.read(node, firewall.SETS)
    )
    differences = (
        each
        for compared in (interfaces, ways, firewall)
        for each in compared.differences(beliefs, seen)
    )
    # Peers with one relay give the same text.
    return Comparison(beliefs, seen, tuple(dict.fromkeys(differences)))
