"""These steps open the port of the mesh, the store and Coordination."""

from __future__ import annotations

import os
import socket
from collections.abc import Iterable
from contextlib import AsyncExitStack
from pathlib import Path

from weave_gossip.config import Config
from weave_gossip.network.link.listener import bind
from weave_gossip.state.stored import STATE_FORMAT, prepare
from weave_runtime.rpc.coordination import Coordination
from weave_runtime.store import Store, open_store, unreadable


def bind_port(config: Config, stack: AsyncExitStack) -> list[socket.socket]:
    """Binds the TCP port of the mesh on each address. Nothing accepts connections yet."""
    sockets = bind(config.host, config.port)
    stack.callback(_close_all, sockets)
    return sockets


async def open_own_store(config: Config) -> Store:
    """Opens the store of this peer, and changes no entry. Raises StoreError."""
    return await open_store(
        config.store_url,
        config.state_dir,
        owner=f"gossip:{config.name or config.shown_nickname}",
        own_format=STATE_FORMAT,
    )


async def prepare_store(config: Config, stack: AsyncExitStack) -> Store:
    """Opens the store for this run, and converts the records of earlier formats."""
    store = await stack.enter_async_context(await open_own_store(config))
    await prepare(store, config.state_dir)
    return store


async def open_coordination(config: Config, store: Store, stack: AsyncExitStack) -> Coordination:
    """Opens Coordination in a file, in Redis or in a ConfigMap."""
    coordination = await _make_coordination(config, store)
    stack.push_async_callback(coordination.close)
    return coordination


async def _make_coordination(config: Config, store: Store) -> Coordination:
    scheme, _, path = config.coordination.partition(":")
    if scheme == "redis":
        from weave_gossip.coordination.redis import RedisCoordination

        return RedisCoordination(config.coordination, config.cluster_id)
    if scheme == "configmap":
        from weave_gossip.kubernetes.configmap import ConfigMapCoordination
        from weave_gossip.kubernetes.kept import KeptEntries, check_entry
        from weave_kubernetes.api import ApiClient

        await unreadable.set_aside(store, config.state_dir, check_entry)
        namespace, _, name = path.partition("/")
        api = ApiClient.in_cluster(os.environ)
        return ConfigMapCoordination(api, namespace, name, kept=KeptEntries(store))
    from weave_gossip.coordination.file import FileCoordination

    return FileCoordination(Path(path) if path else config.state_dir / "coordination.json")


def _close_all(sockets: Iterable[socket.socket]) -> None:
    for each in sockets:
        each.close()
