"""How a node tells another one that a packet is no answer (docs/adr/0034).

npc gives such a packet the mark. The router then writes the tag into the tunnel packet, as the
beginning of the inner Ethernet source address. npc on the other node looks for that tag.
"""

from __future__ import annotations

# The router uses this bit in the forward hook, too, and clears it before npc sets it.
MARK = 0x00800000
# services/sleeve/packets/envelope.c has it, too.
TAG = bytes.fromhex("0eeeeeef")
# Bits of a connection's label, which npc sets. Its packets need no tag any more.
SETTLED_LABEL = 104
# The policies have admitted a packet of the other end, so it counts as opened by that end.
TURNED_LABEL = 105


def tagged(mac: bytes) -> bytes:
    """The address with the tag that has the same Internet checksum as `mac` (RFC 1071)."""
    # 2**16 leaves the remainder 1, so the remainder of the whole number is the sum of its words.
    rest = (int.from_bytes(mac) - int.from_bytes(TAG)) % 0xFFFF
    return TAG + rest.to_bytes(2)
