"""The rules and the check of tracked connections close the same ports to pods."""

from __future__ import annotations

import re
from dataclasses import dataclass, replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from weave_model.prefix import Prefix
from weave_router.core.rules import ruleset, short_ttl, tcp_flags
from weave_router.core.rules.closed_ports import CLOSED_PORTS
from weave_router.core.rules.connections import Connection, is_forbidden
from weave_router.core.rules.expressions import HEADER
from weave_router.core.rules.wireguard import Encryption
from weave_router.testing.features import RULES

CHAINS = {chain.name: chain for chain in ruleset.chains(ruleset.RulesetOptions(features=RULES))}


@dataclass(frozen=True)
class Ends:
    """Addresses of one family."""

    universe: Prefix
    pod: Prefix
    remote_pod: Prefix
    container: Prefix
    peer: Prefix
    outside: Prefix
    service: Prefix
    node: Prefix


def ends(text: str) -> Ends:
    return Ends(*map(Prefix.parse, text.split()))


V4 = ends(
    "10.32.0.0/12 10.32.0.3 10.40.0.3 172.17.0.2 10.99.0.2 192.0.2.7 10.96.0.9 10.99.0.1",
)
V6 = ends(
    "fd00:32::/32 fd00:32::3 fd00:32:8::3 fd17::2 fd99::2 2001:db8::7 fd96::9 fd99::1",
)


@dataclass(frozen=True)
class Case:
    """The first packet of a connection, when it leaves the node."""

    ends: Ends
    source: Prefix
    target: Prefix
    protocol: int
    port: int
    is_translated: bool
    is_masqueraded: bool

    @property
    def connection(self) -> Connection:
        """What connection tracking knows about it."""
        return Connection(
            self.source,
            self.ends.service if self.is_translated else self.target,
            self.target,
            self.ends.node if self.is_masqueraded else self.source,
            protocol=self.protocol,
            reply_source_port=self.port,
        )

    def fits(self, test: re.Match[str]) -> bool:
        """Whether the packet passes one test of a rule."""
        family = str(self.source.family)
        sets = {
            f"remote{family}": {self.ends.remote_pod},
            f"peers{family}": {self.ends.peer},
            f"universe{family}": {self.ends.pod, self.ends.remote_pod},
        }
        if test["device"]:
            return self.source == self.ends.pod
        if test["header"]:
            is_family = test["header"] == HEADER[self.source.family]
            address = self.source if test["end"] == "saddr" else self.target
            return is_family and (address in sets[test["set"]]) is not bool(test["negated"])
        if test["listed"]:
            return self.protocol == 17 and str(self.port) in test["listed"].split(", ")
        if test["protocol"]:
            first, _, last = test["ports"].partition("-")
            is_protocol = self.protocol == {"tcp": 6, "udp": 17}[test["protocol"]]
            is_named = int(first) <= self.port <= int(last or first)
            return is_protocol and is_named is not bool(test["others"])
        return self.source != self.ends.node if test["fib"] else self.is_translated


TEST = re.compile(
    r'(?P<device>iifname "vethwepl\*") '
    r"|(?P<header>ip6?) (?P<end>[sd]addr) (?P<negated>!= )?@(?P<set>\w+) "
    r"|(?P<protocol>tcp|udp) dport (?P<others>!= )?(?P<ports>[\d-]+) |ct status dnat "
    r"|udp dport \{ (?P<listed>[\d, ]+) \} "
    r"|(?P<fib>fib saddr type != local) "
)


def is_dropped(case: Case, chain: str = "new_out") -> bool:
    """Follows the packet through the chain, as nftables does."""
    for rule in CHAINS[chain].rules:
        # No case is a reset, or has a TTL that a rule of the host has raised.
        rest, fits = rule, rule not in (tcp_flags.FIRST_OUT, *short_ttl.raised())
        while test := TEST.match(rest):
            rest, fits = rest[test.end() :], fits and case.fits(test)
        if fits and rest.startswith("drop comment "):
            return True
        if fits and rest == "accept":
            return False
        if fits:
            assert rest.startswith("goto "), f"unknown rule: {rule}"
            return is_dropped(case, rest.removeprefix("goto "))
    return False


@st.composite
def cases(draw: st.DrawFn) -> Case:
    of = draw(st.sampled_from([V4, V6]))
    return Case(
        of,
        source=draw(st.sampled_from([of.pod, of.remote_pod, of.container, of.node])),
        target=draw(st.sampled_from([of.remote_pod, of.peer, of.outside])),
        protocol=draw(st.sampled_from([6, 17, 132])),
        port=draw(st.sampled_from([CLOSED_PORTS[0] - 1, *CLOSED_PORTS, CLOSED_PORTS[-1] + 1])),
        is_translated=draw(st.booleans()),
        is_masqueraded=draw(st.booleans()),
    )


@given(case=cases())
def test_rules_and_check_of_connections_agree(case: Case) -> None:
    universes = (V4.universe, V6.universe)
    # Its packets do not come from this node, so the peer drops them.
    is_harmless = case.source == case.ends.container and not case.is_masqueraded

    found = is_forbidden(case.connection, universes, {case.ends.peer})

    assert found is (is_dropped(case) and not is_harmless)


@pytest.mark.parametrize("of", [V4, V6])
def test_new_out_closes_the_tunnels_of_a_peer_to_pods_and_other_containers(of: Ends) -> None:
    """Masqueraded, their packets would come from this node. Another peer may send through it. The
    tunnel of this node has tracked packets if another table sets a tracking zone."""
    closed = Case(of, of.pod, of.peer, 17, 6784, is_translated=False, is_masqueraded=False)

    assert is_dropped(closed)
    assert is_dropped(replace(closed, source=of.container))
    assert not is_dropped(replace(closed, source=of.peer))
    assert not is_dropped(replace(closed, source=of.node))


@pytest.mark.parametrize("of", [V4, V6])
def test_new_out_closes_the_other_ports_of_a_peer_to_pods_only(of: Ends) -> None:
    closed = Case(of, of.pod, of.peer, 6, 6783, is_translated=False, is_masqueraded=False)

    assert is_dropped(closed)
    assert not is_dropped(replace(closed, source=of.container))


def test_no_masqueraded_packet_enters_the_tunnel_of_a_process() -> None:
    """The process takes a packet from this node's address for one of the tunnel, and inside there
    could be any source. The kernel's WireGuard gets no forwarded packet to this port at all."""
    process = Encryption(("weave-wg", "weave-wg1"), is_process=True)
    chains = ruleset.chains(ruleset.RulesetOptions(encryption=process, features=RULES))

    _, rules, hooked = next(chain for chain in chains if chain.name == "masqueraded")

    # Addresses are translated at 100.
    assert "postrouting priority 150" in hooked
    devices = 'oifname { "weave-wg", "weave-wg1" }'
    assert [rule.partition(" comment ")[0] for rule in rules] == [
        f"{devices} ct status snat udp dport 6784 drop",
        f"{devices} ct status dnat ct direction reply udp dport 6784 drop",
    ]
