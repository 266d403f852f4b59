"""How large a grant is.

The blocks of a deleted node stay unused while any other node is off. So a node gets about what it
needs. Each block costs a route on every node, so each grant doubles what the node has.
"""

from __future__ import annotations

from weave_model.prefix import Prefix

# The node's own address and one pod.
_SMALLEST_FIRST = 2
_USUAL_FIRST = 32
# Enough for the 110 pods that a kubelet allows by default.
_LARGEST_FIRST = 128
# A first grant is at most this part of a small subnet, and this part of a large one.
_SMALL_PARTS, _LARGE_PARTS = 64, 2048


def wanted(subnet: Prefix, owned: int) -> int:
    """The size of the next block, a power of two, for a peer that owns so much of the subnet."""
    usual = min(_USUAL_FIRST, subnet.size // _SMALL_PARTS)
    first = min(_LARGEST_FIRST, max(subnet.size // _LARGE_PARTS, usual, _SMALLEST_FIRST))
    return 1 << max(first, owned).bit_length() - 1
