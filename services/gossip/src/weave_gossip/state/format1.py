"""Converts the state of format 1, whose documents have no signatures. See docs/formats.md.

This peer signs its own documents when it starts. Those of other peers must leave the replica,
because a neighbour closes the link when it gets one. Their writers send them again.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress

from weave_gossip.codec.facts import FactsCodec
from weave_gossip.codec.frames import decode_document
from weave_model.prefix import address_from_bytes, format_address
from weave_model.target import Target

# One peer that answers is enough to find all others.
_MAX_TARGETS = 16


def changes(entries: Mapping[str, bytes]) -> dict[str, None]:
    """Removes the unsigned documents of other peers."""
    found: dict[str, None] = {}
    for key, value in entries.items():
        with suppress(ValueError):
            if key.startswith("seen/") and not decode_document(value).signature:
                found[key] = None
    return found


def former_peers(entries: Mapping[str, bytes]) -> list[Target]:
    """Addresses from the removed documents, until this peer has met another one. The peer through
    which it once joined may be gone."""
    if any(key.startswith("seen/") for key in entries):
        return []
    found = []
    for key, value in entries.items():
        if key.startswith("format-1/seen/peers\0"):
            with suppress(ValueError, IndexError):
                facts = FactsCodec().decode_facts(decode_document(value).payload)
                host = format_address(*address_from_bytes(facts.underlay_addresses[0]))
                found.append(Target(host, facts.listen_port))
    return found[:_MAX_TARGETS]
