"""Reads the host ports that CRI-O has in nftables. It tells no CNI plugin of them.

With nft, each port is an element of a map, whose comment is a hash of the sandbox. With
iptables-nft, each port has a jump that compares it, and a chain with the DNAT rule. The name of
that chain is a hash of sandbox and port.
"""

from __future__ import annotations

import base64
import errno
import hashlib
import struct
from collections.abc import Iterator
from dataclasses import dataclass

from weave_model.attachment import AttachmentKey
from weave_model.host_ports import ANY, PROTOCOLS, Forward
from weave_model.prefix import address_text
from weave_netlink import wire
from weave_netlink.nftables import Kind
from weave_netlink.socket import NetlinkSocket
from weave_netlink.transactions import TransactionSocket
from weave_router.features.host_ports import portmap
from weave_router.kernel.firewall import objects

_NAT, _ENTRY, _OF_PORT = "nat", "KUBE-HOSTPORTS", "KUBE-HP-"
_OWN_TABLE = "crio-hostports"
_HASH_LENGTH = 16
_ADDRESS_BYTES = {"ip": 4, "ip6": 16}
# NFTA_SET_ELEM_KEY, _DATA and _USERDATA
_KEY, _DATA, _NOTES = 1, 2, 6


@dataclass(frozen=True, slots=True)
class Mapping:
    """One port. `label` is the comment of its element, or the name of its chain."""

    forward: Forward
    label: bytes

    def is_of(self, key: AttachmentKey) -> bool:
        """Whether CRI-O has written it for this sandbox."""
        forward, sandbox = self.forward, key.container_id
        port = f"{sandbox}{forward.host_port}{forward.protocol.upper()}"
        # A pod can ask for all addresses with an empty hostIP, too.
        hosts = ("", *ANY.values()) if forward.host_address in ANY.values() else ()
        hashed = sandbox, *(port + host for host in (forward.host_address, *hosts))
        return any(_hash(text) in self.label for text in hashed)


def is_its_chain(table: str, chain: str) -> bool:
    """Whether a new rule there can come with a new port. With nft, each pod renews all rules."""
    return table == _OWN_TABLE or (table == _NAT and chain.startswith((_ENTRY, _OF_PORT)))


def mappings() -> list[Mapping]:
    """Those of all networks. Raises OSError."""
    found: list[Mapping] = []
    with TransactionSocket() as kernel:
        for family, size in _ADDRESS_BYTES.items():
            found += _of_chains(kernel, family)
            found += _of_map(kernel, family, "hostports", host_bytes=0)
            found += _of_map(kernel, family, "hostipports", host_bytes=size)
    return found


def _of_chains(kernel: NetlinkSocket, family: str) -> Iterator[Mapping]:
    for jump in objects.rules(kernel, family, _NAT, _ENTRY):
        if not (chain := jump.verdict[1]).startswith(_OF_PORT):
            continue
        for rule in objects.rules(kernel, family, _NAT, chain):
            if forward := portmap.forward_of(family, rule, jump):
                yield Mapping(forward, chain.encode())


def _of_map(kernel: NetlinkSocket, family: str, name: str, host_bytes: int) -> Iterator[Mapping]:
    size = _ADDRESS_BYTES[family]
    # Each part of a concatenation is padded to four bytes.
    layout = struct.Struct(f"!{host_bytes}sB3xH2x{size}sH2x")
    for element in _elements(kernel, family, name):
        parts = (wire.parse_attributes(element.get(n, b"")).get(1, b"") for n in (_KEY, _DATA))
        if len(content := b"".join(parts)) != layout.size:
            continue
        host, number, host_port, address, port = layout.unpack(content)
        if number in PROTOCOLS and host_port and port:
            host, address = address_text(host or bytes(size)), address_text(address)
            forward = Forward(PROTOCOLS[number], host, host_port, address, port)
            yield Mapping(forward, element.get(_NOTES, b""))


def _elements(kernel: NetlinkSocket, family: str, name: str) -> list[dict[int, bytes]]:
    request = objects.request(Kind.GET_ELEMENTS, family, _OWN_TABLE, wire.text(2, name))
    try:
        messages = kernel.dump(request)
    except OSError as error:
        if error.errno != errno.ENOENT:
            raise
        return []
    lists = (objects.attributes(message).get(3, b"") for message in messages)
    return [wire.parse_attributes(e) for each in lists for _, e in wire.split_attributes(each)]


def _hash(text: str) -> bytes:
    return base64.b32encode(hashlib.sha256(text.encode()).digest())[:_HASH_LENGTH]
