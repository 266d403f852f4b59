"""A trace names the foreign rule that drops the outer packets of a tunnel."""

import contextlib
import socket

import pytest

from tests.kernel.namespaces import netns
from weave_model.prefix import Prefix
from weave_router.core.rules import tunnel_trace
from weave_router.core.rules.packet_way import End
from weave_router.kernel.firewall.nftables import Nftables
from weave_router.kernel.probes.traced_connections import TracedConnections

pytestmark = pytest.mark.kernel

PORTS = [("udp", 6783), ("udp", 6784), ("udp", 6785), ("udp", 6786), ("tcp", 6783)]


def stopped(firewall, address, protocol="udp", port=6784, traced=""):
    """What the trace says about one packet to a loopback address: incoming, outgoing."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    kind = socket.SOCK_DGRAM if protocol == "udp" else socket.SOCK_STREAM

    def work():
        with contextlib.closing(Nftables()) as nft, socket.socket(family, kind) as sender:
            trace = TracedConnections(nft).watch_tunnels([Prefix.parse(traced or address)])
            sender.settimeout(0)
            with contextlib.suppress(OSError):
                sender.connect((address, port))
                sender.send(bytes(8))
            steps = trace.steps()
        return [tunnel_trace.stopped(steps, hook) for hook in tunnel_trace.HOOKS]

    with netns("tunnel") as space:
        space.run(*firewall)
        return space.call(work)


def wall(hook, rule, table="wall"):
    return (
        "nft",
        f"table inet {table} {{ chain c {{ type filter hook {hook} priority 0; {rule}; }}; }}",
    )


@pytest.mark.parametrize("address", ["127.0.0.1", "::1"])
@pytest.mark.parametrize("hook", ["input", "output"])
@pytest.mark.parametrize(("protocol", "port"), PORTS)
def test_trace_finds_the_rule(address, hook, protocol, port):
    found = stopped(wall(hook, f"{protocol} dport {port} drop"), address, protocol, port)

    way = found[hook == "output"]
    assert (way.end, way.steps[-1].chain.table) == (End.DROPPED, "wall")
    assert way.steps[-1].rule
    assert found[hook == "input"] is None


def test_trace_finds_a_policy_that_drops():
    incoming, _ = stopped(wall("input", "policy drop"), "::1")

    assert incoming.steps[-1].is_policy


def test_trace_notices_iptables_legacy():
    incoming, _ = stopped(("iptables-legacy", "-A", "INPUT", "-j", "DROP"), "127.0.0.1")

    assert incoming.end is End.LOST


def test_trace_blames_neither_our_guard_nor_a_rule_for_other_hosts():
    assert stopped(wall("input", "drop", "weave"), "127.0.0.1") == [None, None]
    assert stopped(wall("input", "drop"), "127.0.0.1", traced="127.0.0.9") == [None, None]
