"""The digest of a history. Two cores that give the same digests behave in the same way."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable

from weave_ipam.core.values.effects import Effect, Note
from weave_model.peer import PeerName


class Journal:
    """Everything that the peers of one cluster decide: grants, releases, documents, refusals."""

    def __init__(self) -> None:
        self._hash = hashlib.sha256()

    def add(self, now: float, machine: PeerName, effects: Iterable[Effect]) -> None:
        """Adds the next effects of a peer. The texts of log lines do not count."""
        for effect in effects:
            if not isinstance(effect, Note):
                self._hash.update(f"{now} {machine} {effect}\n".encode())

    @property
    def digest(self) -> str:
        """The digest of everything up to now."""
        return self._hash.hexdigest()[:16]
