"""Begins connections, and lets the kernel trace their packets and no others.

The table that selects the packets belongs to a netlink socket of this process. So it disappears
with the process, also if the process is killed.
"""

from __future__ import annotations

import contextlib
import socket
from collections.abc import Callable, Collection
from functools import partial
from pathlib import Path
from typing import TypeVar

from weave_model.prefix import Family, Prefix
from weave_router.core.rules import tunnel_trace
from weave_router.core.rules.packet_trace import Endpoint, Place, Step
from weave_router.kernel import sysctl
from weave_router.kernel.firewall.nftables import Nftables, NftablesError, rule_text
from weave_router.kernel.firewall.packet_trace import Trace
from weave_router.kernel.pods import namespace
from weave_router.kernel.pods.namespace import OpenedNamespace
from weave_router.kernel.probes import first_packets, trial_entries
from weave_router.kernel.probes.first_packets import Attempt, Protocol, Reply, written

_HEADERS = {Family.IPV4: "ip", Family.IPV6: "ip6"}
_ICMP = {Family.IPV4: "icmp", Family.IPV6: "icmpv6"}
# The numbers of the protocols (IANA).
_NUMBERS = {"tcp": 6, "udp": 17, "icmp": 1, "icmpv6": 58}

T = TypeVar("T")


class TracedConnections:
    """All calls block. They may come from any thread, one at a time."""

    def __init__(self, nft: Nftables, proc_sys: Path = sysctl.PROC_SYS) -> None:
        self._nft = nft
        self._proc_sys = proc_sys

    def begin(self, sandbox: OpenedNamespace | None, attempt: Attempt) -> tuple[Reply, list[Step]]:
        """Connects from a sandbox or from the node itself, and closes the connection at once.

        The kernel chooses the address, as for most programs. A TCP connection with an interface
        passes by a proxy in the sandbox.
        Raises NftablesError, or OSError if the sandbox cannot send to the target.
        """

        def inside(work: Callable[[], T]) -> T:
            return namespace.run_inside(sandbox, work) if sandbox else work()

        protocol, target = attempt.protocol, attempt.target
        address = inside(partial(first_packets.source_to, target))
        if inside(partial(first_packets.lacks_port, protocol, address, target)):
            return Reply.NO_PORT, []
        with inside(partial(self._bound, protocol, (address, attempt.source_port))) as mouth:
            source = address, mouth.getsockname()[1]
            place = Place.PREROUTING if sandbox else Place.OUTPUT
            if attempt.interface and protocol is Protocol.TCP:
                inside(partial(trial_entries.exempt, source, target))
            trace = self._trace(place, protocol, source, target, is_withheld=attempt.is_withheld)
            try:
                reply = first_packets.connect(mouth, attempt)
                if protocol is Protocol.TCP and reply is Reply.ACCEPTED:
                    mouth.close()
            finally:
                steps = trace.steps()
            if protocol is not Protocol.ICMP and mouth.fileno() >= 0:
                # No reset has ended the entry, so its label would hide a connection of a program.
                trial_entries.forget(protocol, source, target)
        return reply, steps

    def watch(self, protocol: Protocol, source: Endpoint, target: Endpoint) -> Trace:
        """Starts to trace one connection that arrives at this node, in both directions. Raises
        NftablesError or OSError."""
        return self._trace(Place.PREROUTING, protocol, source, target, is_trial=False)

    def watch_tunnels(self, addresses: Collection[Prefix]) -> Trace:
        """Starts to trace the tunnels to these addresses. Raises NftablesError or OSError."""
        return Trace(self._nft, tunnel_trace.starts(addresses), is_owned=True)

    def rule(self, step: Step) -> str:
        """The text of the rule that decided. Empty: there is none."""
        chain = step.chain
        return rule_text(chain.family, chain.table, chain.chain, step.rule)

    def _bound(self, protocol: Protocol, source: Endpoint) -> socket.socket:
        return first_packets.bound(protocol, source, self._proc_sys)

    def _trace(
        self,
        place: Place,
        protocol: Protocol,
        source: Endpoint,
        target: Endpoint,
        *,
        is_withheld: bool = False,
        is_trial: bool = True,
    ) -> Trace:
        family = source[0].family
        header = _HEADERS[family]
        word = _ICMP[family] if protocol is Protocol.ICMP else protocol.value.lower()
        ports = f"{word} sport {source[1]} {word} dport {target[1]}"
        if protocol is Protocol.ICMP:
            ports = f"{word} type echo-request {word} id {source[1]}"
        there = f"{header} saddr {written(source)} {header} daddr {written(target)} {ports}"
        # Rules may translate the addresses of an answer.
        known = f"ct original {header} saddr {written(source)} meta l4proto {_NUMBERS[word]}"
        known = f"{known} ct original proto-src {source[1]}"
        trial = [there]
        if protocol is not Protocol.ICMP:
            back = f"{header} saddr {written(target)} {header} daddr {written(source)}"
            trial.append(f"{back} {word} sport {target[1]} {word} dport {source[1]}")
        trace = partial(
            Trace,
            self._nft,
            [(place, there)],
            answers=f"ct direction reply {known}",
            dropped=f"ct direction original {known}" if is_withheld else "",
            is_owned=True,
        )
        # A kernel without labels runs no npc, and so has no record.
        with contextlib.suppress(NftablesError):
            return trace(trial=trial if is_trial else ())
        return trace()
