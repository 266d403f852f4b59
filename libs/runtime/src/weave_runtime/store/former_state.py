"""Sets aside the state that a machine has brought from another cluster or Node.

gossip decides, and takes a new peer name. ipam and the router follow when they find that name.
"""

from __future__ import annotations

import logging
import socket
from pathlib import Path

from weave_model.footprint import FOOTPRINT
from weave_model.peer import PeerName
from weave_runtime.store import Batch, Format, Store, open_store

# The router's own two pods.
_PROBES = f"{FOOTPRINT.pod_link_prefix}probe"

log = logging.getLogger(__name__)


def has_pods() -> bool:
    """Whether the kernel has the interface of a pod. It ends with the pod, and at a boot."""
    names = (name for _, name in socket.if_nameindex())
    return any(n.startswith(FOOTPRINT.pod_link_prefix) and not n.startswith(_PROBES) for n in names)


async def set_aside(
    store: Store, state_dir: Path, own_format: Format, peer: PeerName, new: Batch | None = None
) -> None:
    """Moves all entries to the SQLite store `former-PEER` in the state directory.

    `new` takes their place in the same transaction. Raises StoreError, and then the store is
    unchanged.
    """
    entries = await store.load()
    folder = state_dir / f"former-{peer.hex()}"
    async with await open_store("", folder, owner="", own_format=own_format) as copy:
        await copy.commit({**dict.fromkeys(await copy.load()), **entries})
    await store.commit({**dict.fromkeys(entries), **(new or {})})
    log.warning("set the state of peer %s aside", peer, extra={"folder": str(folder)})
