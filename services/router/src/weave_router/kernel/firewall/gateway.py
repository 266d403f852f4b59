"""The table `netdev weave` answers ARP and neighbour solicitations for the gateway of pods.

A pod has permanent entries for its gateway, but a virtual machine in a pod must ask. The host end
of the link keeps ARP off: each request could add an entry to the node's neighbour table, and the
kernel loses packets when ARP is switched. So each link has a chain that sends the answer itself.
"""

from __future__ import annotations

import contextlib
import logging
import threading
from collections.abc import Callable, Collection, Iterator

from weave_netlink import wire
from weave_netlink.nftables import Kind, big, nest
from weave_netlink.transactions import TransactionSocket
from weave_netlink.wire import Request
from weave_router.kernel.firewall import gateway_rules, objects

TABLE = ("netdev", "weave")
# After the chains of the host's firewall.
_INGRESS, _PRIORITY = 0, 1000

log = logging.getLogger(__name__)


class Gateway:
    """Safe for several threads at once. Other pods work without it, so a refusal is only logged."""

    def __init__(self) -> None:
        self._socket = TransactionSocket()
        self._lock = threading.Lock()
        self._shared, self._of_link = gateway_rules.shared(), gateway_rules.of_link()
        self._refusal: int | None = 0

    def close(self) -> None:
        """Closes the socket. The answers go on."""
        self._socket.close()

    def add(self, link: str) -> None:
        """Answers on a new link."""
        with self._turn():
            try:
                self._socket.commit(self._link(link))
            except OSError:
                # The table is missing, or a former link of this name has left its chain.
                self._arrange([link], lambda _: True)

    def remove(self, link: str) -> None:
        """Removes the chain of a link. Some kernels do that themselves when the link goes."""
        with self._lock, contextlib.suppress(OSError):
            self._socket.commit([_chain_removal(link)])

    def arrange(self, links: Collection[str], exists: Callable[[str], bool]) -> None:
        """Corrects the table. Links come and go, so `exists` decides about each difference."""
        with self._turn():
            self._arrange(links, exists)

    def remove_table(self) -> None:
        """Ends all answers."""
        with self._turn():
            self._socket.commit(objects.table_removal(*TABLE))

    def _arrange(self, links: Collection[str], exists: Callable[[str], bool]) -> None:
        chains = [c for c in objects.chains(self._socket, TABLE[0]) if c.table == TABLE[1]]
        rules: dict[str, list[bytes]] = {}
        for rule in objects.rules(self._socket, *TABLE):
            rules.setdefault(rule.chain, []).append(rule.body)
        requests: list[Request] = []
        if links and any(rules.get(name) != wanted for name, wanted in self._shared.items()):
            requests += self._base()
        missing = set(links)
        for chain in (each for each in chains if each.hook is not None):
            name = chain.name
            is_right = chain.devices == {name} and rules.get(name) == self._of_link
            if is_right and not chain.drops and (name in missing or exists(name)):
                missing.discard(name)
            else:
                requests.append(_chain_removal(name))
        for link in filter(exists, missing):
            requests += self._link(link)
        self._socket.commit(requests)

    def _base(self) -> list[Request]:
        requests = [_request(Kind.NEW_TABLE)]
        for name, rules in self._shared.items():
            requests.append(_request(Kind.NEW_CHAIN, wire.text(3, name)))
            requests += [_request(Kind.DELETE_RULE, wire.text(2, name)), *_rules(name, rules)]
        return requests

    def _link(self, link: str) -> list[Request]:
        hook = nest(4, big(1, _INGRESS), big(2, _PRIORITY), wire.text(3, link))
        parts = wire.text(3, link), hook, wire.text(7, "filter")
        flags = wire.NLM_F_CREATE | wire.NLM_F_EXCL
        return [_request(Kind.NEW_CHAIN, *parts, flags=flags), *_rules(link, self._of_link)]

    @contextlib.contextmanager
    def _turn(self) -> Iterator[None]:
        with self._lock:
            try:
                yield
            except OSError as error:
                if error.errno != self._refusal:
                    log.warning(
                        "virtual machines in pods may not find their gateway, which needs "
                        "CONFIG_NF_TABLES_NETDEV and CONFIG_NFT_FWD_NETDEV: %s",
                        error,
                    )
                self._refusal = error.errno


def _request(kind: Kind, *parts: bytes, flags: int = 0) -> Request:
    return objects.request(kind, *TABLE, *parts, flags=flags)


def _chain_removal(name: str) -> Request:
    return _request(Kind.DELETE_CHAIN, wire.text(3, name))


def _rules(chain: str, bodies: list[bytes]) -> list[Request]:
    flags = wire.NLM_F_CREATE | wire.NLM_F_APPEND
    return [_request(Kind.NEW_RULE, wire.text(2, chain), nest(4, b), flags=flags) for b in bodies]
