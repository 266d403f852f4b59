"""The names of podman's own bridges, for containers that are also in our network.

podman lists the name servers of a container's networks in random order, and a denial by the first
is final. So rules in the container lead the queries for aardvark-dns, the server of the bridges,
to us. We answer for it from its files, which config.md of its source describes.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
from collections.abc import Callable, Iterator
from pathlib import Path

from weave_host import programs
from weave_host.containers import Containers
from weave_host.core.addresses import NAME_SERVER, bare, family
from weave_host.core.names import parse_name
from weave_model.attachment import PODMAN
from weave_model.errors import DomainError
from weave_model.subnets import origin_of

_NETWORKS = Path("/etc/containers/networks")
_AARDVARK = Path("/run/containers/networks/aardvark-dns")
_NO_RULES = "table inet weave-names\ndelete table inet weave-names\n"
_RULES = """table inet weave-names {{
    set servers4 {{ type ipv4_addr; {0} }}
    set servers6 {{ type ipv6_addr; {1} }}
    chain redirect_queries {{
        type nat hook output priority -100
        ip daddr @servers4 meta l4proto {{ tcp, udp }} th dport 53 dnat ip to {2}
    }}
    chain set_source {{
        type nat hook postrouting priority 100
        ip daddr {2} ct status dnat masquerade
    }}
    chain refuse_ipv6 {{
        type filter hook output priority 0
        ip6 daddr @servers6 meta l4proto {{ tcp, udp }} th dport 53 \
            reject comment "weave-net answers for podman's name server only over IPv4"
    }}
}}"""
_RETRY_S = 2.0

# The addresses of each name.
Names = dict[str, list[str]]


class Bridges:
    """Belongs to one event loop."""

    def __init__(self, containers: Containers) -> None:
        self.listeners: list[Callable[[], None]] = []
        # By the id of each container on a bridge.
        self.names: dict[str, Names] = {}
        self._containers = containers
        self._files: list[str] = []
        self._servers: set[str] = set()
        # By the path of a namespace: the servers in its rules.
        self._redirected: dict[str, set[str]] = {}
        self._lock = asyncio.Lock()
        self._is_closed = False

    def read(self) -> None:
        """Updates `names`, and calls the listeners after a change."""
        if (files := list(_read(_AARDVARK, "*"))) != self._files:
            self._files = files
            self._servers, self.names = _parse(files)
            for listener in self.listeners:
                listener()

    async def follow(self) -> None:
        """Reads, and adds missing rules. Raises DomainError."""
        self.read()
        try:
            for key in list(self._containers.attached):
                async with self._lock:
                    if path := self._namespace_on_bridge(key):
                        await self._redirect(path, self._servers)
        except DomainError:
            await asyncio.sleep(_RETRY_S)
            raise

    async def prepare(self, netns_path: str) -> None:
        """For a container that is about to start. It may get its bridges only after this call.
        `follow` repeats and reports a failure."""
        servers = set()
        for text in _read(_NETWORKS, "*.json"):
            with contextlib.suppress(ValueError, KeyError, TypeError):
                if (network := json.loads(text))["dns_enabled"]:
                    servers |= {bare(each["gateway"]) for each in network["subnets"]}
        with contextlib.suppress(DomainError):
            async with self._lock:
                await self._redirect(netns_path, servers)

    async def release(self, netns_path: str) -> None:
        """Gives the queries of a container back to aardvark-dns."""
        with contextlib.suppress(DomainError):
            async with self._lock:
                if self._redirected.pop(netns_path, None):
                    await _apply(netns_path, "")

    async def close(self) -> None:
        """The names of the bridges must outlast this process."""
        self._is_closed = True
        for path in list(self._redirected):
            await self.release(path)

    def _namespace_on_bridge(self, key: str) -> str:
        if item := self._containers.attached.get(key):
            found = item.attachment
            origin = origin_of(found.key)
            is_on_bridge = origin.network == PODMAN and origin.container_id in self.names
            if is_on_bridge and 4 in map(family, found.addresses):
                return found.netns_path
        return ""

    async def _redirect(self, path: str, servers: set[str]) -> None:
        if servers <= self._redirected.get(path, set()) or self._is_closed:
            return
        texts = (", ".join(each for each in servers if family(each) == f) for f in (4, 6))
        elements = [text and f"elements = {{ {text} }};" for text in texts]
        await _apply(path, _RULES.format(*elements, NAME_SERVER))
        self._redirected[path] = servers


async def _apply(netns_path: str, rules: str) -> None:
    await programs.run("nsenter", f"--net={netns_path}", "nft", "-f", "-", stdin=_NO_RULES + rules)


def _read(folder: Path, pattern: str) -> Iterator[str]:
    for path in sorted(folder.glob(pattern)):
        with contextlib.suppress(OSError):
            yield path.read_text(errors="replace")


def _parse(files: list[str]) -> tuple[set[str], dict[str, Names]]:
    """A file is one bridge. Its first line has the servers, and each other line a container."""
    servers, of_container = set(), dict[str, Names]()
    for first, *lines in filter(None, map(str.splitlines, files)):
        # The folder also has a file with a process id, and netavark may be writing.
        with contextlib.suppress(ValueError):
            servers |= set(map(bare, first.split(" ")[0].split(",")))
            members, names = [], Names()
            for container, ipv4, ipv6, aliases, *_ in (line.split(" ") for line in lines):
                members.append(container)
                addresses = [bare(each) for each in f"{ipv4},{ipv6}".split(",") if each]
                for alias in dict.fromkeys(aliases.split(",")):
                    with contextlib.suppress(ValueError):
                        names.setdefault(parse_name(alias), []).extend(addresses)
            for container in members:
                earlier = of_container.get(container)
                of_container[container] = _joined(earlier, names) if earlier else names
    return servers, of_container


def _joined(one: Names, other: Names) -> Names:
    return {name: [*one.get(name, ()), *other.get(name, ())] for name in one | other}
