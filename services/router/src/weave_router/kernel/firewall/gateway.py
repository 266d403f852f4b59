"""The table `netdev weave` answers ARP and neighbour solicitations for the gateway of pods.

A pod has permanent entries for its gateway, but a virtual machine in a pod must ask. The host end
of the link keeps ARP off: each request could add an entry to the node's neighbour table, and the
kernel loses packets when ARP is switched. So each link has a chain that sends the answer itself.

The table also stops the node's own DHCP on these links. Its clients use packet sockets, which the
hooks of `inet weave` do not see.
"""

from __future__ import annotations

import contextlib
import errno
import logging
import threading
from collections.abc import Callable, Collection, Iterator, Mapping
from typing import NamedTuple

from weave_netlink import wire
from weave_netlink.nftables import Code, Kind, big, decide, nest, notes
from weave_netlink.transactions import TransactionSocket
from weave_netlink.wire import Request
from weave_router.kernel.firewall import gateway_rules, objects

TABLE = ("netdev", "weave")
# After the chains of the host's firewall.
_PRIORITY = 1000
_PURPOSE = "a pod must not be the DHCP server of its node"

log = logging.getLogger(__name__)


class _Side(NamedTuple):
    """The chains at one hook. `loss` says what a kernel that refuses them lacks."""

    hook: int
    suffix: str
    rules: list[bytes]
    shared: Mapping[str, list[bytes]]
    loss: str


def _sides() -> Iterator[_Side]:
    loss = "the node's DHCP requests may reach pods; dropping them needs CONFIG_NETFILTER_EGRESS"
    yield _Side(1, "-out", gateway_rules.to_link(), {}, loss)
    loss = (
        "virtual machines in pods may not find their gateway, which needs "
        "CONFIG_NF_TABLES_NETDEV and CONFIG_NFT_FWD_NETDEV"
    )
    yield _Side(0, "", gateway_rules.of_link(), gateway_rules.shared(), loss)


class Gateway:
    """Safe for several threads at once. Other pods work without it, so a refusal is only logged."""

    def __init__(self) -> None:
        self._socket = TransactionSocket()
        self._lock = threading.Lock()
        # Each has its own transactions, because a kernel may take only one of them.
        self._sides = list(_sides())
        self._refusals: dict[int, int | None] = {}

    def close(self) -> None:
        """Closes the socket. The answers go on."""
        self._socket.close()

    def add(self, link: str) -> None:
        """Answers on a new link."""
        for side in self._sides:
            with self._turn(side):
                try:
                    self._socket.commit(_link(side, link))
                except OSError:
                    # The table is missing, or a former link of this name has left its chain.
                    self._arrange(side, [link], lambda _: True)

    def remove(self, link: str) -> None:
        """Removes the chains of a link. Some kernels do that themselves when the link goes."""
        for side in self._sides:
            with self._lock, contextlib.suppress(OSError):
                self._socket.commit([_chain_removal(link + side.suffix)])

    def arrange(self, links: Collection[str], exists: Callable[[str], bool]) -> None:
        """Corrects the table. Links come and go, so `exists` decides about each difference."""
        for side in self._sides:
            with self._turn(side):
                self._arrange(side, links, exists)

    def remove_table(self) -> None:
        """Ends all answers."""
        with self._turn(self._sides[-1]):
            self._socket.commit(objects.table_removal(*TABLE))

    def _arrange(self, side: _Side, links: Collection[str], exists: Callable[[str], bool]) -> None:
        chains = [c for c in objects.chains(self._socket, TABLE[0]) if c.table == TABLE[1]]
        rules: dict[str, list[bytes]] = {}
        for rule in objects.rules(self._socket, *TABLE):
            rules.setdefault(rule.chain, []).append(rule.body)
        requests: list[Request] = []
        if links and not (chains and all(rules.get(n) == r for n, r in side.shared.items())):
            requests += _base(side)
        missing = set(links)
        for chain in (each for each in chains if each.hook == side.hook):
            link = chain.name.removesuffix(side.suffix)
            is_right = chain.devices == {link} and rules.get(chain.name) == side.rules
            if is_right and not chain.drops and (link in missing or exists(link)):
                missing.discard(link)
            else:
                requests.append(_chain_removal(chain.name))
        for link in filter(exists, missing):
            requests += _link(side, link)
        self._socket.commit(requests)

    @contextlib.contextmanager
    def _turn(self, side: _Side) -> Iterator[None]:
        with self._lock:
            try:
                yield
            except OSError as error:
                if error.errno != self._refusals.get(side.hook, 0):
                    log.warning("%s: %s", side.loss, error)
                self._refusals[side.hook] = error.errno
                if side.suffix and error.errno == errno.EOPNOTSUPP:
                    # Linux before 5.16 has no such hook, and a refused transaction is slow.
                    self._sides = [each for each in self._sides if each is not side]


def _base(side: _Side) -> list[Request]:
    requests = [_request(Kind.NEW_TABLE)]
    for name, rules in side.shared.items():
        requests.append(_request(Kind.NEW_CHAIN, wire.text(3, name)))
        requests += [_request(Kind.DELETE_RULE, wire.text(2, name)), *_rules(name, rules)]
    return requests


def _link(side: _Side, link: str) -> list[Request]:
    name, hook = (
        link + side.suffix,
        nest(4, big(1, side.hook), big(2, _PRIORITY), wire.text(3, link)),
    )
    parts = wire.text(3, name), hook, wire.text(7, "filter")
    flags = wire.NLM_F_CREATE | wire.NLM_F_EXCL
    return [_request(Kind.NEW_CHAIN, *parts, flags=flags), *_rules(name, side.rules)]


def _request(kind: Kind, *parts: bytes, flags: int = 0) -> Request:
    return objects.request(kind, *TABLE, *parts, flags=flags)


def _chain_removal(name: str) -> Request:
    return _request(Kind.DELETE_CHAIN, wire.text(3, name))


def _rules(chain: str, bodies: list[bytes]) -> list[Request]:
    flags = wire.NLM_F_CREATE | wire.NLM_F_APPEND
    return [
        _request(Kind.NEW_RULE, wire.text(2, chain), nest(4, b), _comment(b), flags=flags)
        for b in bodies
    ]


def _comment(body: bytes) -> bytes:
    return wire.attribute(7, notes(_PURPOSE)) if body.endswith(decide(Code.DROP)) else b""
