"""Deletes the state of one node's services from a Redis that all nodes share.

    WEAVE_STORE_URL=URL python -m weave_gossip.state.removal NODE

An uninstall runs this after the node's agent has ended. It is a part of gossip, because the key of
ipam has the peer name, which only gossip's state knows.
"""

from __future__ import annotations

import asyncio
import os
import sys

from weave_gossip.state.stored import peek
from weave_runtime.store import StoreError
from weave_runtime.store.redis import entries_of


async def remove(url: str, node: str) -> None:
    """Deletes the keys of the node. It can be repeated. Raises StoreError."""
    async with entries_of(url, f"gossip:{node}") as entries:
        peer = peek(await entries.read("name"))
    # The key of gossip goes last, so that a second run still finds the peer name.
    of_ipam = [f"ipam:{peer.name}"] if peer else []
    for owner in (*of_ipam, f"router:{node}", f"npc:{node}", f"gossip:{node}"):
        async with entries_of(url, owner) as entries:
            await entries.erase()


def main() -> int:
    """Returns the exit status."""
    try:
        asyncio.run(remove(os.environ["WEAVE_STORE_URL"], sys.argv[1]))
    except StoreError as error:
        sys.stdout.write(f"it is clean, but you must delete its keys from {error}\n")
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
