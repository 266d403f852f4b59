"""Rules for the probes that test a direct path with UDP and TCP (docs/design/paths.md).

They go to a closed port at the overlay address of the peer, whose kernel refuses them.
"""

from __future__ import annotations

from collections.abc import Mapping

from weave_router.core.rules.chain import reject

# The port of traceroute, where no service listens.
PORT = 33434
# Peers that have refused a connection, and the port that it came from. The socket cannot tell: it
# is bound to the uplink, and the answer may come through the tunnel.
ANSWERS = "direct_answers"
SETS: Mapping[str, str] = {
    ANSWERS: "type ipv4_addr . inet_service; size 4096; flags dynamic, timeout; timeout 3s"
}


def inward() -> list[str]:
    """For `guard_in`. A firewall of the host may drop probes later, but packets of pods do not pass
    its input chain."""
    from_peer, purpose = "ip saddr @direct4", "this is the answer to a probe of the direct path"
    # The port is also one that the kernel gives to clients.
    probe = f"{from_peer} ip daddr @local4"
    note = f"add @{ANSWERS} {{ ip saddr . tcp dport }}"
    return [
        reject(f"udp dport {PORT} ct state new {probe}", "icmp port-unreachable", purpose),
        reject(f"tcp dport {PORT} ct state new {probe}", "tcp reset", purpose),
        # Only replies: the pods of a peer are in its blocks, too, and could fill the set.
        f"tcp sport {PORT} ct direction reply {from_peer} {note}",
    ]
