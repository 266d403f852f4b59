"""The containers of this host: the router's attachments, and stored details about them."""

from __future__ import annotations

import asyncio
import logging
from collections import defaultdict
from collections.abc import Callable, Iterable
from pathlib import Path

from google.protobuf.message import DecodeError

from weave.host.v1.state_pb2 import Container, Port
from weave_host import codec
from weave_host.core.addresses import bare
from weave_host.network import Item, Network
from weave_host.ports import Ports
from weave_model.errors import DomainError
from weave_runtime.filesystem.files import replace_file

log = logging.getLogger(__name__)


class Containers:
    """Details end with their attachment. After a change of `details`, call `refresh`."""

    def __init__(self, network: Network, ports: Ports, state_dir: Path) -> None:
        self.attached: dict[str, Item] = {}
        self.addresses: set[str] = set()
        self.details = defaultdict[str, Container](Container)
        # Called at each refresh, in this order.
        self.listeners: list[Callable[[], None]] = []
        self._network = network
        self._ports = ports
        self._path = state_dir / "containers"
        self._lock = asyncio.Lock()
        self._stored = self._path.read_bytes() if self._path.exists() else b""
        try:
            self.details.update(codec.read_state(self._stored))
        except DecodeError:
            kept = self._path.rename(self._path.with_suffix(".bad"))
            log.warning("kept an unreadable record", extra={"file": str(kept)})

    async def refresh(self) -> None:
        """Reads the attachments, adapts the ports, and stores. Raises DomainError or OSError."""
        async with self._lock:
            # The answer may lack an attachment whose details come in the meantime.
            before = dict(self.details)
            self.attached = await self._network.attachments()
            self.addresses = {
                bare(each) for item in self.attached.values() for each in item.attachment.addresses
            }
            for key in before.keys() - {"", *self.attached}:
                if self.details.get(key) is before[key]:
                    del self.details[key]
            for listener in self.listeners:
                listener()
            await self._ports.arrange(
                [(i, self.details[k].ports) for k, i in self.attached.items()]
            )
            if (content := codec.write_state(self.details)) != self._stored:
                await asyncio.to_thread(replace_file, self._path, content)
                self._stored = content

    async def publish(self, key: str, ports: Iterable[Port]) -> None:
        """Replaces the published ports of an attachment. After DomainError it has none."""
        self.details[key].ClearField("ports")
        await self.refresh()
        try:
            async with self._lock:
                if key not in self.attached or not (wanted := list(ports)):
                    return
                self._ports.reserve(self.attached[key], wanted)
                self.details[key].ports.extend(wanted)
            await self.refresh()
        except DomainError:
            self.details[key].ClearField("ports")
            raise
