"""Ports of a host that lead to a pod or a container, and their rules in the syntax of nft."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass
from typing import NamedTuple

from weave_model.prefix import format_address, parse_address

# By their IANA numbers.
PROTOCOLS = {6: "tcp", 17: "udp", 132: "sctp"}
ANY = {4: "0.0.0.0", 6: "::"}
_HEADER = {4: "ip", 6: "ip6"}
_PORTS = range(1, 65536)
# The gateway of containers, which is also their name server.
_GATEWAY = "169.254.1.1"


@dataclass(frozen=True, slots=True)
class HostPort:
    """A requested port. Raises ValueError for one that no rule can have."""

    protocol: str
    # Empty: all addresses of both families. One of `ANY`: all addresses of that family.
    host_address: str
    host_port: int
    port: int

    def __post_init__(self) -> None:
        if self.protocol not in PROTOCOLS.values():
            raise ValueError(f"protocol {self.protocol!r} is not tcp, udp or sctp")
        for port in (self.host_port, self.port):
            if type(port) is not int or port not in _PORTS:
                raise ValueError(f"port {port!r} is not between 1 and 65535")
        if self.host_address:
            parse_address(self.host_address)


class Forward(NamedTuple):
    """A port in one family, with the address that it leads to."""

    protocol: str
    host_address: str
    host_port: int
    address: str
    port: int
    # The host end of the interface with that address, if it matters.
    link: str = ""


def forwards(ports: Iterable[HostPort], addresses: Collection[str]) -> Iterator[Forward]:
    """Each port with those of these addresses that have its family."""
    for port in ports:
        for address in map(_bare, addresses):
            host = _bare(port.host_address or ANY[_family(address)])
            if _family(host) == _family(address):
                yield Forward(port.protocol, host, port.host_port, address, port.port)


def chains(
    wanted: Collection[Forward], priority: int, guards: Iterable[str] = ()
) -> Iterator[tuple[str, list[str], str]]:
    """Name, rules and hook of each chain. `priority` is that of the DNAT; iptables has -100.

    `guards`: rules that see an arriving packet first. One that they accept is not translated.
    """
    if not wanted:
        return
    jump = "fib daddr type local jump published"
    # IPv6 cannot route packets from ::1.
    exceptions = [f"ip daddr {_GATEWAY} return", "ip6 daddr ::1 return"]
    yield "published", [*exceptions, *map(_dnat, sorted(wanted))], ""
    # A neighbour could send packets for 127.0.0.1 to this host.
    yield "arriving", ["ip daddr 127.0.0.0/8 return", *guards, jump], _hook("prerouting", priority)
    yield "own", [jump], _hook("output", priority)
    addresses = sorted({each.address for each in wanted})
    yield "sources", list(map(_masquerade, addresses)), _hook("postrouting", 100)


def match(forward: Forward) -> str:
    """Matches the packets for this port, among those for the host."""
    version, host = _family(forward.address), forward.host_address
    is_any = host == ANY[version]
    where = f"meta nfproto ipv{version}" if is_any else f"{_HEADER[version]} daddr {host}"
    return f"{where} {forward.protocol} dport {forward.host_port}"


def _hook(where: str, priority: int) -> str:
    return f"type nat hook {where} priority {priority}; policy accept;"


def _dnat(forward: Forward) -> str:
    version = _family(forward.address)
    target = forward.address if version == 4 else f"[{forward.address}]"
    return f"{match(forward)} dnat {_HEADER[version]} to {target}:{forward.port}"


def _masquerade(address: str) -> str:
    """A container would keep its answers to these sources to itself."""
    header = _HEADER[_family(address)]
    sources = f"{{ {address}, 127.0.0.0/8 }}" if _family(address) == 4 else address
    return f"ct status dnat {header} daddr {address} {header} saddr {sources} masquerade"


def _family(address: str) -> int:
    return 6 if ":" in address else 4


def _bare(address: str) -> str:
    return format_address(*parse_address(address.partition("/")[0]))
