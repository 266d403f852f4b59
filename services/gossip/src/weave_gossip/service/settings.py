"""Facts about this process that do not change after the start."""

from __future__ import annotations

from dataclasses import dataclass

from weave_model.peer import PeerName


@dataclass(frozen=True, slots=True)
class Settings:
    """Derived from the options and the stored state. `weave status` shows them."""

    name: PeerName
    nickname: str
    port: int
    version: str
    is_encrypted: bool
    discovery: bool
