"""The Nodes by name and by address. The cost of a change does not grow with them. No I/O."""

from __future__ import annotations

import ipaddress
from collections.abc import Callable

from weave_gossip.driver.node_facts import NodeFacts
from weave_kubernetes import shared_addresses
from weave_model.target import format_endpoint


class NodeIndex:
    """A target is one address of another Node, if possible one that no third Node has."""

    def __init__(self, own_name: str, port: int) -> None:
        self.nodes: dict[str, NodeFacts] = {}
        self._own_name = own_name
        self._port = port
        self._holders: dict[str, list[str]] = {}
        # The addresses that may have begun or ceased to be targets.
        self._touched: set[str] = set()

    def put(self, name: str, node: NodeFacts | None) -> None:
        """Adds or replaces a Node. None removes it."""
        if former := self.nodes.pop(name, None):
            for address in former.addresses:
                self._holders[address].remove(name)
                self._touch(address)
                if not self._holders[address]:
                    del self._holders[address]
        if node:
            self.nodes[name] = node
            for address in node.addresses:
                self._touch(address)
                self._holders.setdefault(address, []).append(name)

    def targets(self) -> tuple[str, ...]:
        """All targets, in the order of the names."""
        hosts = dict.fromkeys(map(self._host, sorted(self.nodes)))
        return tuple(format_endpoint(host, self._port) for host in hosts if host)

    def take_changes(self) -> tuple[list[str], list[str]]:
        """The targets to dial and those to forget, for the Nodes changed since the last call."""
        wanted: list[str] = []
        unwanted: list[str] = []
        for host in sorted(self._touched):
            is_target = host in map(self._host, self._holders.get(host, ()))
            (wanted if is_target else unwanted).append(format_endpoint(host, self._port))
        self._touched.clear()
        return wanted, unwanted

    def underlay_addresses(self, is_local: Callable[[str], bool]) -> tuple[bytes, ...]:
        """The addresses where this node gets packets from peers.

        At most one per family, IPv4 first, and only addresses that no other node has.
        """
        own = self.nodes.get(self._own_name)
        found: dict[int, bytes] = {}
        for text in self._unshared(own) if own else ():
            address = ipaddress.ip_address(text)
            if address.version not in found and is_local(text):
                found[address.version] = address.packed
        return tuple(found[version] for version in sorted(found))

    def twins(self) -> list[NodeFacts]:
        """The other Nodes that have an address of this one."""
        names = {name for address in self._own_addresses() for name in self._holders[address]}
        return [self.nodes[name] for name in names - {self._own_name}]

    def shared_address(self, *, is_cut_off: bool) -> str:
        """See `shared_addresses.explain`."""
        return shared_addresses.explain(self._own_addresses(), self._holders, is_cut_off=is_cut_off)

    def _own_addresses(self) -> tuple[str, ...]:
        own = self.nodes.get(self._own_name)
        return own.addresses if own else ()

    def _touch(self, address: str) -> None:
        self._touched.add(address)
        if len(others := self._holders.get(address, [])) == 1:
            # That Node begins or ceases to share it.
            self._touched.update(self.nodes[others[0]].addresses)

    def _host(self, name: str) -> str:
        node = self.nodes[name]
        return "" if name == self._own_name else (*self._unshared(node), *node.addresses, "")[0]

    def _unshared(self, node: NodeFacts) -> list[str]:
        return [each for each in node.addresses if len(self._holders[each]) == 1]
