"""What the shell gives a mesh at its start.

Only what an operator may choose is an option. Times that belong to the protocol are constants of
the modules that use them.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from weave_gossip.core.documents import Document
from weave_gossip.core.facts import PeerFacts
from weave_model.peer import PeerName

# Weave Net's default was 200. Here a mesh of up to 31 peers is a full mesh. In a larger one each
# peer wants 14 links and accepts up to 20, see peering/overlay.py.
DEFAULT_CONN_LIMIT = 30


@dataclass(frozen=True, slots=True)
class MeshOptions:
    """Choices of the operator. Raises ValueError for values that the configuration must refuse."""

    # CONN_LIMIT: how many links this peer holds at most; 0: unlimited.
    connection_limit: int = DEFAULT_CONN_LIMIT
    # False: this peer dials only its targets, never addresses that it learnt from the mesh.
    discovery: bool = True

    def __post_init__(self) -> None:
        if self.connection_limit < 0:
            raise ValueError(
                f"connection limit {self.connection_limit} is negative; 0 means unlimited"
            )


@dataclass(frozen=True, slots=True)
class StartState:
    """This peer as it starts: its name, and what its store kept from the last run."""

    name: PeerName
    # Greater than in any earlier run that this peer remembers, and already durable.
    incarnation: int
    # `facts.instance` is random for each process.
    facts: PeerFacts
    # This peer's own documents, and any of other peers that were kept for a quicker start.
    documents: Sequence[Document] = ()
    # Addresses to dial, normalised "host:port".
    targets: Sequence[str] = ()
