"""Shows what the kernel does for the option `egress`: in status, log, problems and metrics."""

from __future__ import annotations

import logging
from collections.abc import Iterator, Mapping

from weave.router.v1 import router_pb2 as pb
from weave_model.egress import Entry, bare
from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix
from weave_router.core.attach.attachments import Record
from weave_router.features.egress.core.gateways import Contact, Way
from weave_router.features.egress.core.plan import Decision, Judge, Key
from weave_router.features.egress.core.rules import routed_mark
from weave_router.features.egress.core.slots import Slots
from weave_router.features.egress.problems import PROBLEM
from weave_router.node.node import Node
from weave_router.node.problems import Problem

log = logging.getLogger(__name__)


class Report:
    """Belongs to one event loop."""

    def __init__(self, node: Node) -> None:
        # None until the kernel has the first decision.
        self.judge: Judge | None = None
        self._node = node
        self._decision = Decision(entries=dict(enumerate(node.settings.egress)))
        self._ways: Mapping[PeerName, Way] = {}

    @property
    def entries(self) -> Slots:
        """Those that the kernel has."""
        return self._decision.entries

    def update(self, decision: Decision, judge: Judge, ways: Mapping[PeerName, Way]) -> None:
        """Takes the decision that the kernel has."""
        before = self._decision
        self._decision, self.judge, self._ways = decision, judge, ways
        for key, gateway in decision.gateways.items():
            if gateway and gateway.address and gateway != before.gateways.get(key):
                fields = {
                    "pods": self.entries[key[0]].selector,
                    "gateway": self._node.mesh.title(gateway.peer),
                    "address": bare(gateway.address),
                }
                log.info("chose an egress gateway", extra=fields)
        self._node.problems.tell("egress", (Problem(PROBLEM, text) for text in self._faults()))

    def stranded(self) -> Iterator[tuple[Key, int]]:
        """For each entry and family with an address: this node's pods that have no gateway."""
        for key, gateway in self._decision.gateways.items():
            if self._addresses(key):
                selector, pods = self.entries[key[0]].selector, self._decision.pods.items()
                count = sum(a.family is key[1] and selector in names for a, names in pods)
                yield key, 0 if gateway else count

    def status(self) -> list[pb.EgressEntry]:
        """See the proto."""
        return [self._entry(number, entry) for number, entry in self.entries.items()]

    def choice(self, record: Record, destination: Prefix) -> tuple[pb.EgressChoice | None, int]:
        """What applies to a new connection, and the mark of its packets. None, 0: no entry."""
        own = (a for a in record.attachment.addresses if a.family is destination.family)
        source = next(own, None)
        number = self.judge.entry_for(source, destination) if self.judge and source else None
        if number is None:
            return None, 0
        gateway = self._gateway((number, destination.family))
        position, selector = list(self.entries).index(number), self.entries[number].selector
        choice = pb.EgressChoice(entry=position, selector=selector, gateway=gateway)
        return choice, routed_mark(number)

    def _faults(self) -> Iterator[str]:
        for key, count in self.stranded():
            if count:
                pods = f"the pods {self.entries[key[0]].selector}"
                yield f"{pods} have no egress gateway for IPv{key[1]}: {self._reason(key)}"
        named = {address for entry in self.entries.values() for address in entry.addresses}
        for address in sorted(named.intersection(self._node.own.underlay)):
            yield (
                f"the egress address {bare(address)} is not used, because all packets of this node "
                "have it: give the node a second address for egress"
            )

    def _entry(self, number: int, entry: Entry) -> pb.EgressEntry:
        decision = self._decision
        pods = (
            record
            for record in self._node.attachments
            if any(entry.selector in decision.pods.get(a, ()) for a in record.attachment.addresses)
        )
        return pb.EgressEntry(
            namespace=entry.namespace,
            name=entry.name,
            to=map(str, entry.to),
            addresses=[
                pb.EgressEntry.Address(
                    address=bare(each), holders=map(self._peer, decision.holders.get(each, ()))
                )
                for each in entry.addresses
            ],
            gateways=[
                self._gateway((number, family))
                for family in sorted(self._node.families)
                if entry.concerns(family)
            ],
            pods=sorted(map(_pod, pods), key=lambda pod: pod.name),
            remote_addresses=sum(entry.selector in names for names in decision.guests.values()),
        )

    def _gateway(self, key: Key) -> pb.EgressGateway:
        gateway = self._decision.gateways.get(key)
        if gateway is None:
            has_none = not self._addresses(key)
            return pb.EgressGateway(family=key[1], reason=self._reason(key), no_address=has_none)
        return pb.EgressGateway(
            family=key[1],
            peer=self._peer(gateway.peer),
            address=bare(gateway.address) if gateway.address else "",
            local=gateway.peer == self._node.own.name,
            via=self._peer(gateway.via) if gateway.via else None,
        )

    def _reason(self, key: Key) -> str:
        if not (addresses := self._addresses(key)):
            return f"the entry has no IPv{key[1]} address"
        if key not in self._decision.gateways or self._node.mesh.peers is None:
            return "the router does not know the other nodes yet"
        return "; ".join(map(self._reason_of, addresses))

    def _reason_of(self, address: Prefix) -> str:
        if address not in self._decision.reserved:
            return f"{bare(address)} is the underlay address of a node"
        if not (holders := self._decision.holders[address]):
            return f"no node has {bare(address)} on a device"
        is_new = self._ways.get(holders[0], Way(Contact.DOWN)).contact is Contact.UNKNOWN
        fault = "has not answered yet" if is_new else "does not answer"
        return f"{self._node.mesh.title(holders[0])} has {bare(address)}, but its tunnel {fault}"

    def _addresses(self, key: tuple[int, Family]) -> list[Prefix]:
        return [each for each in self.entries[key[0]].addresses if each.family is key[1]]

    def _peer(self, name: PeerName) -> pb.EgressPeer:
        return pb.EgressPeer(name=str(name), nickname=self._node.mesh.nicknames.get(name, ""))


def _pod(record: Record) -> pb.EgressEntry.Pod:
    pod = record.attachment.workload
    name = f"{pod.namespace}/{pod.name}" if pod.namespace else str(record.key)
    return pb.EgressEntry.Pod(name=name, addresses=map(bare, record.attachment.addresses))
