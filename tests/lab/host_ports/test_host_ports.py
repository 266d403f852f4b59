"""Host ports outlive the rules of portmap, and those of a former pod do not."""

from __future__ import annotations

import contextlib
import secrets
import shutil
from dataclasses import replace

import pytest

from tests.kernel import packets
from tests.kernel.namespaces import Netns
from tests.lab.host_ports import crio_rules
from tests.waiting import wait_until
from weave_lab import Lab, LabSpec
from weave_lab.cni import Sandbox
from weave_router.core.naming import POD_GROUP

pytestmark = pytest.mark.lab

LIMIT_S = 20
PORTS = [
    {"hostPort": 8080, "containerPort": 80, "protocol": "tcp"},
    {"hostPort": 5353, "containerPort": 53, "protocol": "udp"},
    {"hostPort": 5454, "containerPort": 53, "protocol": "udp", "hostIP": "127.0.0.1"},
]
SAVE = "iptables-save > /run/v4; ip6tables-save > /run/v6"
RESTORE = "iptables-restore < /run/v4; ip6tables-restore < /run/v6"


@pytest.fixture(scope="module")
def lab():
    ranges, chain = "10.32.0.0/12,fd00:32::/48", {"WEAVE_CHAIN": "portmap"}
    with Lab.create(LabSpec("t-hostports", 1, ranges, chain)) as made:
        shutil.copy("/usr/lib/cni/portmap", made.node("n1").layout.bin_dir)
        made.start()
        yield made


@pytest.fixture
def node(lab):
    return lab.node("n1")


@pytest.fixture
def client(lab):
    return Netns(lab.layout.wire_netns)


def run(node, script):
    done = node.exec(["sh", "-ec", script])
    assert done.returncode == 0, done.stderr
    return done.stdout


@contextlib.contextmanager
def pod(node, *, tells_router=True, crio=None, **of_portmap):
    name = secrets.token_hex(8)
    given = {} if crio else {"runtimeConfig": {"portMappings": PORTS}}
    own, portmap = node.network().plugins
    plugins = own | (given if tells_router else {}), portmap | given | of_portmap
    network = replace(node.network(), plugins=plugins)
    sandbox = Sandbox(name, name, f"/run/netns/{name}")
    run(node, f"ip netns add {name}")
    result, _ = node.runtime().add(network, sandbox)
    try:
        for each in result["ips"] if crio else ():
            run(node, crio(name, each["address"].partition("/")[0], PORTS))
        yield Netns(f"../../proc/{node.holder.pid}/root{sandbox.netns}")
    finally:
        node.runtime().delete(network, sandbox, result)
        run(node, f"ip netns del {name}")
        wait_until(lambda: "published" not in own_rules(node), LIMIT_S)


def own_rules(node):
    return node.exec(["nft", "list table inet weave"]).stdout


def addresses(node):
    return node.address, node.layout.address6


def seen_as(client, server, address, host_port=5353, port=53):
    """The source that the server sees, if its answer arrives. The client keeps its port."""
    family = packets.family_of(address)
    with (
        packets.udp_socket(server, port, family) as far,
        packets.udp_socket(client, 40000, family) as near,
    ):
        near.sendto(b"?", (address, host_port))
        if (got := packets.received(far)) is None:
            return None
        far.sendto(b"!", got[1])
        return packets.received(near) and got[1][0]


def wait_for_answers(node, client, server, port=53):
    wait_until(
        lambda: all(seen_as(client, server, each, port=port) for each in addresses(node)),
        LIMIT_S,
        state=lambda: node.log("router")[-2000:],
    )


@pytest.mark.parametrize("tells_router", [True, False], ids=["new pod", "pod of 0.2.0"])
def test_host_port_returns_after_a_flush_while_the_router_was_down(node, client, tells_router):
    host = Netns(node.layout.netns)
    with pod(node, tells_router=tells_router) as server:
        wait_until(lambda: own_rules(node).count("dnat ip to") == 3, LIMIT_S)
        wait_until(lambda: own_rules(node).count("dnat ip6 to") == 2, LIMIT_S)
        node.stop("router")
        run(node, "nft flush ruleset; conntrack -F")
        run(node, "nft 'table inet w { chain c { ct state new accept; }; }'")
        assert not any(seen_as(client, server, each) for each in addresses(node))

        node.start("router")

        wait_for_answers(node, client, server)
        assert all(seen_as(client, server, each).endswith("254") for each in addresses(node))
        assert all(seen_as(c, server, each) for c in (host, server) for each in addresses(node))
        assert seen_as(host, server, "127.0.0.1", 5454)
        assert not seen_as(client, server, node.address, 5454)
        node.wait_ready()
        why = node.exec(["weave", "why", "10.99.0.254", node.address, "8080"]).stdout
        assert "to port 80 of" in why


def test_saved_rule_of_a_former_pod_takes_no_port(node, client):
    with pod(node):
        run(node, SAVE)

    run(node, RESTORE)
    wait_for_answers(node, client, Netns(node.layout.netns), port=5353)

    with pod(node) as server:
        run(node, f"{RESTORE}; conntrack -F")
        wait_for_answers(node, client, server)


def test_rule_of_a_running_pod_stays_under_the_name_of_another_network(node, client):
    with pod(node, tells_router=False) as server:
        rename = "sed -E 's/CNI-DN-.{4}/CNI-DN-0000/'"
        former = "-A CNI-DN-gone -p tcp --dport 81 -j DNAT --to-destination 10.32.9.9:80"
        run(node, f"iptables-save | {rename} | iptables-restore")
        for words in ("-N CNI-DN-gone", former, "-A CNI-HOSTPORT-DNAT -j CNI-DN-gone"):
            run(node, f"iptables -t nat {words}")

        wait_until(lambda: "10.32.9.9" not in run(node, "iptables-save"), LIMIT_S)

        assert "--dport 8080 -j DNAT" in run(node, "iptables-save")
        assert seen_as(client, server, node.address)
        run(node, "iptables -t nat -F")


@pytest.mark.parametrize("tells_router", [False, True])
def test_conditions_of_an_operator_stay_in_force(node, client, tells_router):
    with pod(node, tells_router=tells_router, conditionsV4=["-s", "192.0.2.0/24"]) as server:
        wait_until(lambda: "dnat ip6 to" in own_rules(node), LIMIT_S)
        wait_until(lambda: "dnat ip to" not in own_rules(node), LIMIT_S)

        assert not seen_as(client, server, node.address)


def test_rules_of_the_nftables_backend_are_removed_only_for_the_pod_cidr(node):
    """Debian's portmap is older than this backend. The rules are those of version 1.9.1."""
    rule = 'tcp dport 81 dnat to {}:80 comment "gone"; '
    rules = rule.format("10.32.9.9") + rule.format("10.88.0.2")

    run(node, f"nft 'table ip cni_hostport {{ chain hostports {{ {rules} }}; }}'")

    wait_until(lambda: "10.32.9.9" not in run(node, "nft list table ip cni_hostport"), LIMIT_S)
    assert "10.88.0.2" in run(node, "nft list table ip cni_hostport")


@pytest.fixture(params=[crio_rules.with_nftables, crio_rules.with_iptables])
def crio(request, node):
    yield request.param
    run(node, "nft flush ruleset; conntrack -F")
    wait_until(lambda: own_rules(node), LIMIT_S)
    node.wait_ready()


def test_host_port_of_crio_returns_after_a_flush(node, client, crio):
    with pod(node, crio=crio) as server:
        wait_until(lambda: own_rules(node).count("dnat ip to") == 3, LIMIT_S)
        wait_until(lambda: own_rules(node).count("dnat ip6 to") == 2, LIMIT_S)
        node.stop("router")
        run(node, "nft flush ruleset; conntrack -F")

        node.start("router")

        wait_for_answers(node, client, server)
        assert "ip daddr 127.0.0.1 udp dport 5454 dnat" in own_rules(node)
        assert not seen_as(client, server, node.address, 5454)


def test_rules_of_crio_for_a_former_pod_are_neither_copied_nor_removed(node, crio):
    def with_former_pods(name, address, ports):
        if ":" in address:
            return "true"
        former = {"containerPort": 80, "protocol": "tcp"}
        same_address = crio("former", address, [former | {"hostPort": 7001}])
        free_address = crio("gone", "10.32.9.9", [former | {"hostPort": 7002}])
        return f"{same_address}; {free_address}; {crio(name, address, ports)}"

    with pod(node, crio=with_former_pods):
        wait_until(lambda: "dport 8080" in own_rules(node), LIMIT_S)

        assert "dport 700" not in own_rules(node)
        assert all(port in run(node, "nft list ruleset ip") for port in ("7001", "7002"))


@contextlib.contextmanager
def killed_pod(node):
    """Like k3s-killall.sh: it ends the agent, and removes links and the rules of portmap."""
    with pod(node):
        wait_until(lambda: "dnat ip6 to" in own_rules(node), LIMIT_S)
        node.stop("router")
        try:
            run(node, f"ip link del group {POD_GROUP}")
            run(node, "iptables -t nat -F; ip6tables -t nat -F; conntrack -F")
            yield
        finally:
            node.start("router")
            node.wait_ready()


def test_copied_rule_serves_a_pod_while_the_router_is_down(node, client):
    with pod(node) as server:
        wait_until(lambda: "dnat ip6 to" in own_rules(node), LIMIT_S)
        node.stop("router")
        run(node, "iptables -t nat -F; ip6tables -t nat -F; conntrack -F")

        seen = [seen_as(c, server, each) for c in (client, server) for each in addresses(node)]

        node.start("router")
        node.wait_ready()
        assert all(seen)


def test_port_of_a_killed_pod_is_free_for_clients_on_other_hosts(node, client):
    host = Netns(node.layout.netns)
    with killed_pod(node):
        assert all(seen_as(client, host, each, port=5353) for each in addresses(node))


@pytest.mark.xfail(strict=True, reason="a rule at the output hook cannot look up a route")
def test_port_of_a_killed_pod_is_free_for_clients_on_the_host(node):
    host = Netns(node.layout.netns)
    with killed_pod(node):
        assert seen_as(host, host, "127.0.0.1", port=5353)


@pytest.fixture
def _stale_legacy_rule(node):
    run(node, "iptables-legacy -t nat -A PREROUTING -p udp --dport 5353 -j DNAT --to 10.32.0.99")
    yield
    run(node, "iptables-legacy -t nat -F; conntrack -F")


@pytest.mark.usefixtures("_stale_legacy_rule")
def test_stale_rule_of_iptables_legacy_is_named(node):
    with pod(node):
        text = "host port 5353 leads to 10.32.0.99"
        wait_until(lambda: text in node.exec(["weave", "status"]).stdout, LIMIT_S)


@pytest.mark.xfail(strict=True, reason="the router cannot change iptables-legacy")
@pytest.mark.usefixtures("_stale_legacy_rule")
def test_stale_rule_of_iptables_legacy_takes_no_port(node, client):
    with pod(node) as server:
        wait_until(lambda: seen_as(client, server, node.address), 2)
