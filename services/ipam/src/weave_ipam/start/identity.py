"""The name of this peer, and the current boot of the machine.

With SQLite the name is in the store. With Redis the name is needed to open the store. So it is also
in a small file, for starts without gossip. So is the boot, because a copy of this machine would
write its own boot to Redis.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path

from weave_ipam.mesh.gossip_client import GossipClient, Identity
from weave_model.errors import DomainError
from weave_model.peer import PeerName
from weave_runtime.filesystem.files import replace_file

# A process that knows its name waits this long until gossip confirms it.
CONFIRM_TIMEOUT_S = 2.0
# The pause between attempts to reach gossip, which starts at the same time.
RETRY_S = 0.1
BOOT = "boot"

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class Boot:
    """One boot of the machine. Allocations with a lower `generation` are older than the boot."""

    id: str
    generation: int

    def to_entry(self) -> bytes:
        """The value of the store's entry `boot`."""
        return f"{self.id} {self.generation}".encode()


def boot_of(entries: Mapping[str, bytes], generation: int, boot_id: str) -> Boot:
    """The current boot. `generation` is that of the next allocation."""
    with contextlib.suppress(ValueError, KeyError):
        stored_id, stored_generation = entries[BOOT].decode().split()
        if stored_id == boot_id:
            return Boot(boot_id, int(stored_generation))
    return Boot(boot_id, generation)


async def find_identity(
    gossip: GossipClient, remembered: PeerName | None, waiting: Callable[[str], None]
) -> Identity | None:
    """Asks gossip for the name of this peer until it answers. Returns None if gossip does not
    answer but the name is stored.

    `waiting` receives the reason for the delay.
    """
    loop = asyncio.get_running_loop()
    give_up = loop.time() + CONFIRM_TIMEOUT_S
    while remembered is None or loop.time() < give_up:
        try:
            return await gossip.identity(CONFIRM_TIMEOUT_S)
        except DomainError as error:
            waiting(f"waiting for gossip to say this peer's name ({error})")
        await asyncio.sleep(RETRY_S)
    return None


def remembered_name(directory: Path) -> PeerName | None:
    """The name of this node at its last start. None: there is none, or it cannot be read."""
    try:
        return PeerName.parse((directory / "peer").read_text().strip())
    except OSError, ValueError:
        return None


def remember_name(directory: Path, name: PeerName) -> None:
    """Stores the name for the next start. If the disk fails, this only logs a warning."""
    if remembered_name(directory) == name:
        return
    try:
        directory.mkdir(parents=True, exist_ok=True, mode=0o700)
        replace_file(directory / "peer", f"{name}\n".encode())
    except OSError as error:
        log.warning("the next start needs gossip, because the name cannot be stored: %s", error)


def keep_boot(directory: Path, boot: Boot) -> Boot:
    """Returns the current boot as an earlier start has stored it on this node. Otherwise stores and
    returns `boot`. If the disk fails, this only logs a warning."""
    with contextlib.suppress(OSError):
        kept = boot_of({BOOT: (directory / BOOT).read_bytes()}, boot.generation, boot.id)
        # If Redis has lost the state, generations begin again.
        boot = Boot(boot.id, min(kept.generation, boot.generation))
    try:
        replace_file(directory / BOOT, boot.to_entry())
    except OSError as error:
        log.warning("the boot id cannot be stored on this node: %s", error)
    return boot
