"""The nftables table for published ports."""

from __future__ import annotations

from collections.abc import Collection
from typing import NamedTuple

from weave_host.core.addresses import NAME_SERVER, family

TABLE = "inet weave-ports"
ANY = {4: "0.0.0.0", 6: "::"}
_HEADER = {4: "ip", 6: "ip6"}


class Forward(NamedTuple):
    """A port of the host that leads to a container. Both addresses have the same family."""

    protocol: str
    host_address: str
    host_port: int
    address: str
    port: int
    # The host end of the container's interface.
    link: str


def commands(forwards: Collection[Forward]) -> str:
    """One transaction that replaces the table. Without ports there is no table."""
    removal = f"add table {TABLE}\ndelete table {TABLE}\n"
    if not forwards:
        return removal
    # Before podman's rules for a second network, whose answers may take our default route.
    jump = "fib daddr type local jump published"
    chains = {
        # IPv6 cannot route packets from ::1.
        "published": [
            f"ip daddr {NAME_SERVER} return",
            "ip6 daddr ::1 return",
            *map(_dnat, sorted(forwards)),
        ],
        # A neighbour could send packets for 127.0.0.1 to this host.
        "arriving": ["type nat hook prerouting priority -101", "ip daddr 127.0.0.0/8 return", jump],
        "own": ["type nat hook output priority -101", jump],
        "sources": [
            "type nat hook postrouting priority 100",
            *map(_masquerade, sorted({each.address for each in forwards})),
        ],
    }
    body = "".join(f"chain {name} {{ {'; '.join(rules)}; }}\n" for name, rules in chains.items())
    return f"{removal}table {TABLE} {{\n{body}}}\n"


def _dnat(forward: Forward) -> str:
    version = family(forward.address)
    header, host = _HEADER[version], forward.host_address
    where = f"meta nfproto ipv{version}" if host == ANY[version] else f"{header} daddr {host}"
    target = forward.address if version == 4 else f"[{forward.address}]"
    port = f"{forward.protocol} dport {forward.host_port}"
    return f"{where} {port} dnat {header} to {target}:{forward.port}"


def _masquerade(address: str) -> str:
    """A container would keep its answers to these sources to itself."""
    header = _HEADER[family(address)]
    sources = f"{{ {address}, 127.0.0.0/8 }}" if family(address) == 4 else address
    return f"ct status dnat {header} daddr {address} {header} saddr {sources} masquerade"
