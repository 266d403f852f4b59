"""Two isolated pods on different nodes cannot talk by both sending."""

from __future__ import annotations

import contextlib
import copy
import socket
import struct
import time

import pytest

from tests.kernel import packets
from tests.kernel.cluster import cluster, relay
from tests.kernel.fast_path import prepare_node, with_programs
from tests.kernel.forgeries import dnat
from tests.kernel.test_fast_path_tunnel import counters
from tests.kernel.test_flow_cache import PROGRAMS
from tests.kernel.test_spare_tunnel import compute_checksums
from tests.sleeve.nodes import encrypting_nodes
from tests.waiting import wait_until
from weave_model.prefix import Prefix
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.kernel.connections import Connections
from weave_npc.kernel.table import PolicyTable
from weave_policy.cluster_policy import parse_cluster_policy
from weave_policy.facts import Namespace, Pod, PodKey
from weave_policy.network_policy import parse_network_policy
from weave_router.core.planner.peer_path import Path, PathKind
from weave_router.core.settings import Settings
from weave_router.core.state import DETOUR_TABLE
from weave_router.testing.paths import with_path

pytestmark = pytest.mark.kernel

PORT = 7946
ROUNDS = 5
_SYN, _ACK = 2, 16
_SILENCE_S = 0.05


class End:
    """The first pod of a node, and the node's table of policies."""

    def __init__(self, node, table, *, is_ipv6):
        self.node, self.pod, self._table = node, node.pods[0], table
        self.address = self.pod.ip6 if is_ipv6 else self.pod.ip
        self.family = packets.family_of(self.address)
        self._enforcement = Enforcement()
        self._enforcement.put_namespace(Namespace("shop"))
        key, addresses = PodKey("shop", "pod"), self.pod.record.attachment.addresses
        self._enforcement.put_pod(Pod(key, {}, addresses, node="n1"))
        self._enforcement.admit(key, addresses)
        table.carry_out(self._enforcement.take_change())

    def isolate(self, kind="NetworkPolicy", *, admits=None):
        """Denies all ingress, or all but that from one end."""
        metadata, everything = {"namespace": "shop", "name": "closed"}, {"namespaces": {}}
        if kind == "NetworkPolicy":
            rules = [{"from": [{"ipBlock": {"cidr": admits.cidr}}]}] if admits else []
            spec = {"podSelector": {}, "policyTypes": ["Ingress"], "ingress": rules}
            parsed = parse_network_policy({"metadata": metadata, "spec": spec})
        else:
            other = self.other.pod.record.attachment.addresses
            self._enforcement.put_pod(Pod(PodKey("shop", "other"), {}, other, node="n2"))
            rules = [{"action": "Deny", "from": [everything]}]
            spec = {"tier": "Admin", "priority": 1, "subject": everything, "ingress": rules}
            parsed = parse_cluster_policy({"metadata": {"name": "closed"}, "spec": spec})
        assert not parsed.problems
        self._enforcement.put_policy(parsed.policy)
        self._table.carry_out(self._enforcement.take_change())

    @property
    def cidr(self):
        return f"{self.address}/{128 if ':' in self.address else 32}"

    def in_ipv6(self):
        same = copy.copy(self)
        same.address, same.family = self.pod.ip6, socket.AF_INET6
        return same

    def forget(self):
        self.node.netns.run("conntrack", "-F")

    def drops(self):
        return sum(n for name, n in self._table.counters().items() if "ingress" in name)


@contextlib.contextmanager
def policed(nodes, *, is_ipv6):
    with contextlib.ExitStack() as stack:
        ends = []
        for node in nodes:
            node.options(has_policies=True)
            table = node.netns.call(PolicyTable)
            stack.callback(table.close)
            stack.callback(table.remove)
            table.ensure()
            assert table.base_is_right()
            ends.append(End(node, table, is_ipv6=is_ipv6))
            ends[-1].forget()
        ends[0].other, ends[1].other = ends[1], ends[0]
        yield ends


@pytest.fixture(params=[False, True], ids=["IPv4", "IPv6"])
def is_ipv6(request):
    return request.param


@pytest.fixture
def ends(whole, is_ipv6):
    before = [node.inputs for node in whole.nodes]
    with policed(whole.nodes[:3], is_ipv6=is_ipv6) as made:
        yield made[:2]
    for node, inputs in zip(whole.nodes, before, strict=True):
        node.inputs = inputs


@pytest.fixture
def isolated(ends):
    for end in ends:
        end.isolate()
    return ends


class Talk:
    """Both pods send from the port at which they listen."""

    def __init__(self, ends, stack, port=PORT):
        self.targets, self._port = [end.address for end in reversed(ends)], port
        self.sockets = [
            stack.enter_context(packets.udp_socket(end.pod.netns, port, end.family)) for end in ends
        ]

    def send(self, side, data=b"x"):
        self.sockets[side].sendto(data, (self.targets[side], self._port))

    def hops(self, side, number):
        level, name = (socket.IPPROTO_IP, socket.IP_TTL)
        if self.sockets[side].family == socket.AF_INET6:
            level, name = socket.IPPROTO_IPV6, socket.IPV6_UNICAST_HOPS
        self.sockets[side].setsockopt(level, name, number)

    def arrived(self):
        """How many datagrams each side has got since the last call."""
        for each in self.sockets:
            each.settimeout(_SILENCE_S)
        return [len(list(packets.frames(each))) for each in self.sockets]

    def exchange(self, data=b"x", first=0):
        for _ in range(ROUNDS):
            for side in (first, 1 - first):
                self.send(side, data)
                time.sleep(0.002)
        return self.arrived()

    def cross(self):
        """Each node tracks its own pod's datagram before that of the other one arrives."""
        for side in (0, 1):
            self.hops(side, 2)
            self.send(side)
        for side in (0, 1):
            self.hops(side, 64)
        assert self.arrived() == [0, 0]


@contextlib.contextmanager
def talking(ends):
    with contextlib.ExitStack() as stack:
        yield Talk(ends, stack)


def assert_closed_until_one_admits(ends):
    for end in ends:
        end.isolate()
    with talking(ends) as talk:
        assert talk.exchange() == [0, 0]

        ends[1].isolate(admits=ends[0])
        assert talk.exchange() == [ROUNDS, ROUNDS]


@pytest.mark.parametrize("size", [1, 4000], ids=["whole", "fragments"])
@pytest.mark.parametrize("kind", ["NetworkPolicy", "ClusterNetworkPolicy"])
def test_isolated_pods_exchange_no_datagram(ends, kind, size):
    for end in ends:
        end.isolate(kind)

    with talking(ends) as talk:
        assert talk.exchange(bytes(size)) == [0, 0]
    assert [end.drops() for end in ends] == [ROUNDS, ROUNDS]


def test_isolated_pods_talk_without_the_tag(isolated):
    for end in isolated:
        end.node.forget_rule("guard_out", "jump opening")

    with talking(isolated) as talk:
        assert talk.exchange() == [ROUNDS, ROUNDS - 1]


def test_datagrams_that_expire_on_the_way_open_nothing(isolated):
    """Both nodes have then seen an apparent answer, and have judged none."""
    with talking(isolated) as talk:
        talk.cross()
        talk.cross()

        assert talk.exchange() == [0, 0]


@pytest.mark.parametrize("first", [0, 1], ids=["client first", "server first"])
@pytest.mark.parametrize("crosses", [False, True], ids=["in turn", "crossed"])
def test_allowed_flow_carries_both_directions(isolated, first, crosses):
    client, server = isolated
    server.isolate(admits=client)

    with talking(isolated) as talk:
        if crosses:
            talk.cross()

        # A datagram of the server before the client's first one is no answer.
        assert talk.exchange(first=first) == [ROUNDS - first, ROUNDS]


def test_admitted_flow_counts_as_opened_by_its_client(isolated):
    """So npc ends it when a later policy forbids that client."""
    client, server = isolated
    server.isolate(admits=client)
    with talking(isolated) as talk:
        talk.exchange(first=1)

    addresses = [Prefix.parse(end.address) for end in isolated]
    with contextlib.closing(server.node.netns.call(Connections)) as connections:
        flows = [each.flow for part in connections.involving(addresses[1:]) for each in part]
    assert [(flow.source, flow.destination, flow.port) for flow in flows] == [(*addresses, PORT)]


def test_flow_begins_when_a_policy_allows_it(ends):
    assert_closed_until_one_admits(ends)


@pytest.mark.parametrize("first", [0, 1], ids=["client first", "server first"])
def test_allowed_flow_goes_on_when_the_node_of_the_server_forgets_it(ends, first):
    ends[0].isolate()
    with talking(ends) as talk:
        assert talk.exchange() == [ROUNDS, ROUNDS]

        ends[1].forget()
        assert talk.exchange(first=first) == [ROUNDS, ROUNDS]


def test_open_server_reaches_a_silent_client_after_its_node_has_forgotten_them(ends):
    """The entry on the client's node is not settled, as when npc has just restored it."""
    ends[0].isolate()
    with talking(ends) as talk:
        talk.send(0)
        ends[1].forget()
        for _ in range(ROUNDS):
            talk.send(1)

        assert talk.arrived() == [ROUNDS - 1, 1]


@pytest.mark.parametrize("old", [0, 1], ids=["old client", "old server"])
def test_allowed_flow_loses_nothing_beside_a_node_that_knows_no_tag(isolated, old):
    client, server = isolated
    server.isolate(admits=client)
    for chain in ("crossing", "unsettled"):
        isolated[old].node.foreign(f"flush chain inet weave-npc {chain}")

    with talking(isolated) as talk:
        assert talk.exchange() == [ROUNDS, ROUNDS]
    assert packets.can_talk_tcp(client.pod.netns, server.pod.netns, server.address)


def test_services_open_nothing(ends, is_ipv6):
    service = "fd96::7" if is_ipv6 else "10.96.0.7"
    family = "ip6" if is_ipv6 else "ip"
    for end in ends:
        end.isolate()
        match = f"{family} daddr {service}"
        end.node.foreign(dnat(end.other.address, "prerouting", match, family=family))

    with talking(ends) as talk:
        talk.targets = [service, service]
        assert talk.exchange() == [0, 0]

        ends[1].isolate(admits=ends[0])
        assert talk.exchange() == [ROUNDS, ROUNDS]


def raw_packets_arrive(ends, protocol, rounds):
    """Each round has a payload for each end. Returns whether a pod has got one."""
    with contextlib.ExitStack() as stack:
        raw = [
            stack.enter_context(
                end.pod.netns.call(lambda e=end: socket.socket(e.family, socket.SOCK_RAW, protocol))
            )
            for end in ends
        ]
        for payloads in rounds:
            for each, end, payload in zip(raw, ends, payloads, strict=True):
                each.settimeout(_SILENCE_S)
                each.sendto(payload, (end.other.address, 0))
        return any(list(packets.frames(each)) for each in raw)


def segments(ends, numbers, flags):
    ports = PORT, PORT
    return [packets.tcp_segment(e.address, e.other.address, ports, numbers, flags) for e in ends]


def simultaneous_open(ends):
    """Raw sockets can go on as if the SYNs had arrived."""
    rounds = [segments(ends, (1, 0), _SYN)] * 2 + [segments(ends, (1, 2), _SYN | _ACK)] * 2
    return socket.IPPROTO_TCP, [*rounds, *[segments(ends, (2, 2), _ACK)] * 2]


def echo_replies(ends):
    def echoes(kind):
        # Linux computes the checksum only for IPv6.
        return [struct.pack("!BBHHH", kind, 0, 0xFFFF - (kind << 8) - 2, 1, 1)] * 2

    protocol, request, reply = (58, 128, 129) if ":" in ends[0].address else (1, 8, 0)
    return protocol, [echoes(request), echoes(reply)]


def without_ports(_):
    return 253, [[b"x", b"x"]] * ROUNDS


RAW = simultaneous_open, echo_replies, without_ports


def assert_raw_packets_open_nothing(ends):
    for end in ends:
        end.isolate()
    for make in RAW:
        assert not raw_packets_arrive(ends, *make(ends)), make.__name__


@pytest.mark.parametrize("make", RAW)
def test_other_protocols_open_nothing(isolated, make):
    assert not raw_packets_arrive(isolated, *make(isolated))

    for end in isolated:
        end.node.foreign("flush chain inet weave-npc crossing")
        end.forget()
    assert raw_packets_arrive(isolated, *make(isolated))


def test_relay_hands_the_tag_on(ends, c):
    for end in ends:
        end.node.route(end.other.node, relay(c))

    assert_closed_until_one_admits(ends)


def test_fallback_port_carries_the_tag(ends):
    for end in ends:
        changes = {"on_fallback_port": True}
        end.node.inputs = with_path(end.node.inputs, end.other.node.name, **changes)
        end.node.reconcile()

    assert_closed_until_one_admits(ends)


def test_tag_passes_beside_a_firewall_that_drops_by_default(ends):
    hook = "type filter hook forward priority 0"
    for end in ends:
        end.node.foreign(f"table inet f {{ chain c {{ {hook}; policy drop; }}; }}")
        end.node.reconcile()

    assert_closed_until_one_admits(ends)


def test_saved_ruleset_keeps_the_pods_apart(isolated, tmp_path):
    for end in isolated:
        saved = tmp_path / "ruleset.nft"
        saved.write_text("flush ruleset\n" + end.node.netns.run("nft", "list", "ruleset"))
        end.node.netns.run("nft", "-f", str(saved))

    with talking(isolated) as talk:
        assert talk.exchange() == [0, 0]


@pytest.mark.parametrize("underlay6", [False, True], ids=["over IPv4", "over IPv6"])
def test_tagged_packet_has_the_right_checksum(underlay6):
    with cluster(2, pods=1, underlay6=underlay6) as made:
        for node in made.nodes:
            node.netns.call(compute_checksums)
        assert made.nodes[0].pods[0].ping(made.nodes[1].pods[0].ip, count=1, options=("-W", "3"))
        for is_ipv6 in (False, True):
            with policed(made.nodes, is_ipv6=is_ipv6) as ends:
                assert_closed_until_one_admits(ends)


@pytest.mark.parametrize("is_direct", [False, True], ids=["tunnel", "direct"])
def test_fast_path_opens_nothing(is_direct):
    """conntrack calls a flow assured after two seconds, and the programs may store it then."""
    with with_programs(2, PROGRAMS, pods=1) as made, contextlib.ExitStack() as stack:
        ends = stack.enter_context(policed(made.nodes, is_ipv6=False))
        if is_direct:
            use_direct_path(ends)
        for end in ends:
            prepare_node(end.node)
            counters(end.node)
            end.isolate()
        talks = [Talk(ends, stack), Talk([end.in_ipv6() for end in ends], stack, PORT + 1)]
        until = time.monotonic() + 2.5
        while time.monotonic() < until:
            assert [talk.exchange() for talk in talks] == [[0, 0]] * 2
        assert all(counters(end.node).sent for end in ends)

        ends[1].isolate(admits=ends[0])
        assert talks[0].exchange()[1] == ROUNDS
        wait_until(lambda: talks[0].exchange() == [ROUNDS, ROUNDS])
        assert talks[1].exchange() == [0, 0]


def use_direct_path(ends, **changes):
    for end in ends:
        end.node.inputs = with_path(end.node.inputs, end.other.node.name, **changes)
        end.node.options(settings=Settings(direct=True))
        end.node.expect_direct(end.other.node.name)
        end.node.route(end.other.node, Path(PathKind.DIRECT, link="eth0"))


def test_direct_path_opens_nothing(ends):
    use_direct_path(ends)

    assert_closed_until_one_admits(ends)
    assert_raw_packets_open_nothing(ends)
    assert ends[0].node.reconcile() == []


@pytest.mark.parametrize("is_ipv6", [False])
def test_router_restores_the_rule_that_leads_into_the_tunnel(ends):
    use_direct_path(ends)
    for end in ends:
        end.node.netns.run("ip", "rule", "delete", "lookup", str(DETOUR_TABLE))
        end.node.reconcile()

    assert_closed_until_one_admits(ends)


def tunnelled(end):
    (link,) = end.node.netns.ip_json("-s", "link", "show", "vxlan-6784")
    return link["stats64"]["tx"]["packets"]


@pytest.mark.parametrize("is_ipv6", [False])
@pytest.mark.parametrize("has_policies", [False, True])
def test_only_a_first_packet_leaves_the_direct_path(ends, has_policies):
    use_direct_path(ends)
    ends[0].node.options(has_policies=has_policies)
    before = list(map(tunnelled, ends))

    assert packets.can_talk_tcp(ends[0].pod.netns, ends[1].pod.netns, ends[1].address)
    assert list(map(tunnelled, ends)) == [before[0] + has_policies, before[1]]


@pytest.mark.parametrize("is_ipv6", [False])
@pytest.mark.parametrize("mark", [0, 0x4000], ids=["unannounced", "kube-proxy"])
@pytest.mark.parametrize("had_policies", [False, True])
def test_masqueraded_flow_keeps_its_device_beside_a_direct_path(ends, mark, had_policies):
    """The kernel would drop a packet, and give the flow another source."""
    use_direct_path(ends)
    node, match = ends[0].node, f"ip daddr 10.96.0.7 meta mark set {mark}"
    masquerade = "ct status dnat masquerade fully-random"
    node.foreign(dnat(ends[1].address, "prerouting", match, masquerade=masquerade))
    sources = set()

    with talking(ends) as talk:
        talk.targets[0] = "10.96.0.7"
        for has_policies in (had_policies, True, True):
            node.options(has_policies=has_policies)
            talk.send(0)
            sources.add(source := talk.sockets[1].recvfrom(1)[1])
            talk.sockets[1].sendto(b"!", source)
            assert talk.sockets[0].recv(1) == b"!"

    assert len(sources) == 1


@pytest.mark.parametrize("is_ipv6", [False])
def test_direct_path_beside_a_blocked_tunnel_carries_tcp_but_no_simultaneous_open(isolated):
    client, server = isolated
    use_direct_path(isolated, has_tunnel=False)
    server.node.foreign("table ip f { chain c { type filter hook input priority 0; drop; }; }")
    assert not raw_packets_arrive(isolated, 6, [segments(isolated, (1, 0), _SYN)] * 2)

    server.isolate(admits=client)
    assert packets.can_talk_tcp(client.pod.netns, server.pod.netns, server.address)


@pytest.mark.xfail(reason="only the tunnel can carry the tag", raises=AssertionError, strict=True)
@pytest.mark.parametrize("is_ipv6", [False])
def test_direct_path_beside_a_blocked_tunnel_opens_nothing(isolated):
    use_direct_path(isolated, has_tunnel=False)

    with talking(isolated) as talk:
        assert talk.exchange() == [0, 0]


def test_relay_hands_the_tag_on_where_its_own_path_is_direct(ends, c):
    for end in ends:
        for node, other in ((end.node, c), (c, end.node)):
            node.options(settings=Settings(direct=True))
            node.inputs = with_path(node.inputs, other.name, accepts_direct=True)
            node.route(other, Path(PathKind.DIRECT, link="eth0"))
        end.node.route(end.other.node, relay(c))
        end.isolate()

    with talking(ends) as talk:
        assert talk.exchange() == [0, 0]
    assert all(end.drops() == ROUNDS for end in ends)


@pytest.mark.parametrize("underlay6", [False, True], ids=["over IPv4", "over IPv6"])
def test_sleeve_opens_nothing(underlay6):
    with encrypting_nodes(underlay6=underlay6) as (made, _):
        for is_ipv6 in (False, True):
            with policed(made.nodes, is_ipv6=is_ipv6) as ends:
                # A raw socket would also get the last segments of an allowed connection.
                assert_raw_packets_open_nothing(ends)
                assert_closed_until_one_admits(ends)
                assert packets.can_talk_tcp(ends[0].pod.netns, ends[1].pod.netns, ends[1].address)
        assert made.nodes[0].reconcile() == []
