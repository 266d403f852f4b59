"""Finds out whether this start would be a live upgrade from a release that is too old.

It is one if such a release wrote the state last, and another peer of the state still runs one. A
peer with newer state asks nobody. So no other host can hold it back.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Iterator, Mapping
from contextlib import suppress

from weave_gossip.codec.facts import FactsCodec
from weave_gossip.codec.frames import decode_document
from weave_gossip.codec.greeting import MAGIC
from weave_gossip.codec.handshake import decode_greeting
from weave_gossip.core.facts import PeerFacts
from weave_gossip.network.errors import LinkError
from weave_gossip.network.link.dialler import reach
from weave_gossip.network.link.framing import MAX_GREETING_BYTES, read_message
from weave_gossip.network.link.handshake import step
from weave_gossip.state.stored import OWN_FACTS, SEEN_FACTS
from weave_model.prefix import address_text
from weave_model.problem import Problem, Severity
from weave_model.version import OLDEST_LIVE, VERSION, is_too_old
from weave_runtime.store import Store

_ASKED_AT_ONCE = 64


class OldRelease:
    """What the store says about a release that is too old. It only reads."""

    def __init__(self, version: str, peers: list[PeerFacts]) -> None:
        self._version = version
        self._peers = peers

    @classmethod
    async def find(cls, store: Store) -> OldRelease | None:
        """Returns None unless such a release ran here last. Raises StoreError."""
        own = next(_too_old(await store.load(OWN_FACTS)), None)
        if own is None:
            return None
        return cls(own.software_version, list(_too_old(await store.load(SEEN_FACTS))))

    async def obstacle(self) -> Problem | None:
        """Names a peer that still runs such a release. Returns None if there is none."""
        for peers in itertools.batched(self._peers, _ASKED_AT_ONCE, strict=False):
            answers = await asyncio.gather(*map(_is_still_old, peers))
            if peer := next(itertools.compress(peers, answers), None):
                cause = (
                    f"this node ran {self._version}, and {peer.nickname} still runs "
                    f"{peer.software_version}, which is too old for a live upgrade to {VERSION}"
                )
                remedy = (
                    f"Upgrade to {OLDEST_LIVE} first: apply its manifest, and let the rollout "
                    "finish. The former manifest works again, too, because nothing has changed here"
                )
                return Problem("gossip", "skipped-release", Severity.ERROR, cause, remedy)
        return None


def _too_old(entries: Mapping[str, bytes]) -> Iterator[PeerFacts]:
    for _, value in sorted(entries.items()):
        with suppress(ValueError):
            facts = FactsCodec().decode_facts(decode_document(value).payload)
            if is_too_old(facts.software_version):
                yield facts


async def _is_still_old(peer: PeerFacts) -> bool:
    """Reads the greeting, which each release sends unasked. The first ones name no version."""
    for address in peer.underlay_addresses:
        with suppress(LinkError, ValueError):
            plain = await reach(address_text(address), peer.listen_port)
            try:
                async with step("greeting"):
                    greeting = decode_greeting(await read_message(plain, MAX_GREETING_BYTES))
            finally:
                plain.abort()
            version = greeting.software_version
            return greeting.magic == MAGIC and (not version or is_too_old(version))
    return False
