"""The limits of ring documents. No document makes a peer work without end."""

from __future__ import annotations

from collections.abc import Iterable

from weave_ipam.core.ring.genesis import MAX_SEEDS
from weave_model.prefix import Prefix
from weave_model.ring import RingDocument

# A number in a document has 64 bits, so there is always room for later generations. No block
# changes its owner so often.
MAX_GENERATION = 1 << 62
# More entries than a gossip document of 1 MiB can have.
MAX_ENTRIES = 1 << 16


def incompatible(received: Prefix | None, ours: Prefix) -> str:
    """Returns Weave Net's text for a peer with another range."""
    return f"Incompatible IP allocation ranges (received: {received}, ours: {ours})"


def document_fault(universe: Prefix, document: RingDocument) -> str | None:
    """Returns the reason why a document cannot belong to this ring. None: it can."""
    if not universe.contains(document.first_range):
        return incompatible(document.universe, universe)
    universe = document.universe
    if not universe.contains(document.first_range):
        return f"the first range {document.first_range} lies outside the range {universe}"
    claimed = document.claim.prefixes if document.claim is not None else ()
    entries = sum(map(len, (document.blocks, document.grants, document.received, claimed)))
    if entries > MAX_ENTRIES:
        return f"{entries} blocks, grants and claims: the limit is {MAX_ENTRIES}"
    if len(document.genesis.seeds) > MAX_SEEDS:
        return f"{len(document.genesis.seeds)} seeds: the limit is {MAX_SEEDS}"
    for grant in document.grants:
        if grant.number < 1:
            return f"the grant of {grant.prefix} has no number"
    pairs = [(block.prefix, block.generation) for block in document.blocks]
    pairs += [(grant.prefix, grant.generation) for grant in document.grants]
    pairs += [(prefix, 0) for prefix in claimed]
    for prefix, generation in pairs:
        if not universe.contains(prefix):
            return f"block {prefix} lies outside the range {universe}"
        if not 0 <= generation < MAX_GENERATION:
            return f"generation {generation} of {prefix} is out of bounds"
    return _overlap(block.prefix for block in document.blocks)


def _overlap(prefixes: Iterable[Prefix]) -> str | None:
    previous: Prefix | None = None
    for prefix in sorted(prefixes):
        if previous is not None and prefix.address < previous.end:
            return f"blocks {previous} and {prefix} overlap"
        previous = prefix
    return None
