"""The bandwidth annotations of a pod hold with the default options, and leave nothing behind."""

import contextlib
import json
import secrets
import shutil
from dataclasses import replace

import pytest

from tests.lab.fast_path.test_fast_path import ON, SIZE, fast_path, uses
from tests.lab.pods.test_chained_plugins import REFERENCE_DIR
from tests.waiting import wait_until
from weave_lab import Lab, LabSpec
from weave_lab.cni import Sandbox
from weave_lab.traffic import transfer

pytestmark = pytest.mark.lab

LIMIT_S = 30
INGRESS, EGRESS = 40_000_000, 20_000_000
# containerd writes these keys, and always this burst.
ANNOTATED = {
    "IngressRate": INGRESS,
    "IngressBurst": 2**32 - 1,
    "EgressRate": EGRESS,
    "EgressBurst": 2**32 - 1,
}
REFERENCE = {"type": "bandwidth", "capabilities": {"bandwidth": True}}


@pytest.fixture(scope="module")
def lab():
    with Lab.create(LabSpec("t-bandwidth", 2, "10.32.0.0/12,fd00:32::/48", ON)) as made:
        shutil.copy(REFERENCE_DIR / "bandwidth", made.node("n1").layout.bin_dir)
        made.start()
        yield made


@pytest.fixture
def node(lab):
    return lab.node("n1")


@pytest.fixture(scope="module")
def peers(lab):
    return {name: lab.node(name).add_pod(f"peer-{name}") for name in ("n1", "n2")}


def add(node, network):
    name = secrets.token_hex(8)
    node.exec(["ip", "netns", "add", name])
    sandbox = Sandbox(name, name, f"/run/netns/{name}")
    return sandbox, node.runtime().add(network, sandbox)[0]


@contextlib.contextmanager
def pod(node, limits=ANNOTATED):
    network = node.network().with_capability("bandwidth", limits)
    sandbox, result = add(node, network)
    try:
        yield sandbox
    finally:
        node.runtime().delete(network, sandbox, result)
        node.exec(["ip", "netns", "del", sandbox.pod])


def ifbs(node):
    return node.exec(["ip", "-o", "link", "show", "type", "ifb"]).stdout.splitlines()


def buckets(node):
    return [each for each in json.loads(node.exec(["tc", "-j", "qdisc"]).stdout) if is_tbf(each)]


def is_tbf(qdisc):
    return qdisc["kind"] == "tbf"


def rate(node, sandbox, peer, address, *options):
    """The bits per second that arrive."""
    with peer.spawn(["iperf3", "--server", "--one-off", "--forceflush"]) as server:
        try:
            server.stdout.readline()
            client = ["iperf3", "--json", "--client", address, "--time=1", *options]
            done = node.exec(["ip", "netns", "exec", sandbox.pod, *client])
        finally:
            server.kill()
    measured = json.loads(done.stdout)["end"]["sum_received"]["bits_per_second"]
    print(address, *options, round(measured / 1e6, 1), "Mbit/s")
    return measured


def assert_limits(node, sandbox, peer, address):
    assert 0.6 < rate(node, sandbox, peer, address) / EGRESS < 1.3
    assert 0.6 < rate(node, sandbox, peer, address, "--reverse") / INGRESS < 1.3


def test_limits_hold_from_the_first_second_and_end_with_the_pod(node, peers):
    with pod(node) as sandbox:
        assert_limits(node, sandbox, peers["n2"], peers["n2"].address)

    assert ifbs(node) == buckets(node) == []


@pytest.mark.parametrize("switch", ["off", "on"])
def test_limits_hold_on_all_paths(lab, node, peers, switch):
    for name in peers:
        wait_until(lambda name=name: not lab.node(name).exec(["weave", "fastpath", switch]).stderr)
    if switch == "on":
        uses(node, "Sent", lambda: transfer(peers["n1"], peers["n2"], SIZE))
    assert bool(fast_path(node)["Reason"]) == (switch == "off")

    with pod(node) as sandbox:
        for peer in peers.values():
            for address in peer.addresses:
                assert_limits(node, sandbox, peer, address)


@pytest.mark.parametrize("bits", [1000, 10**6, 10**11, 10**15])
def test_kernel_gets_each_rate_that_kubernetes_allows(node, bits):
    with pod(node, ANNOTATED | {"IngressRate": bits, "EgressRate": bits}):
        assert [each["options"]["rate"] for each in buckets(node)] == [bits // 8] * 2


@pytest.mark.parametrize(
    ("limits", "counts"),
    [({}, (0, 0)), ({"ingressRate": INGRESS}, (1, 1)), ({"egressRate": EGRESS}, (1, 1))],
)
def test_pod_gets_only_what_it_asks_for(node, limits, counts):
    assert [each["type"] for each in node.network().plugins] == ["weave-net"]

    with pod(node, limits):
        assert (len(ifbs(node)), len(buckets(node))) == counts


@pytest.mark.parametrize("direction", [1, -1], ids=["upgrade", "rollback"])
def test_device_goes_when_the_reference_plugin_has_only_one_of_the_calls(node, direction):
    own = replace(node.network(), version="1.0.0")
    chained = replace(own, plugins=({"type": "weave-net"}, REFERENCE))
    first, second = [n.with_capability("bandwidth", ANNOTATED) for n in (chained, own)][::direction]
    sandbox, result = add(node, first)
    assert len(ifbs(node)) == 1

    node.runtime().delete(second, sandbox, result)

    assert ifbs(node) == []


def test_del_of_a_second_interface_leaves_the_limit_of_the_first(node):
    network = node.network().with_capability("bandwidth", ANNOTATED)
    with pod(node) as sandbox:
        before = ifbs(node)
        second = replace(sandbox, interface="net1")
        result, _ = node.runtime().add(network, second)
        assert len(ifbs(node)) == 2

        node.runtime().delete(network, second, result)

        assert ifbs(node) == before


@pytest.mark.parametrize("restarts", [False, True])
def test_limits_return_with_a_repaired_link(node, peers, restarts):
    with pod(node) as sandbox:
        if restarts:
            node.stop("cni-shim")
            node.start("cni-shim")
            node.wait_ready()

        node.exec(["ip", "-n", sandbox.pod, "link", "del", "eth0"])

        wait_until(lambda: len(buckets(node)) == 2, LIMIT_S)
        assert_limits(node, sandbox, peers["n2"], peers["n2"].address)


def test_device_goes_after_a_del_without_the_daemon(node):
    with pod(node):
        node.stop("cni-shim")

    node.start("cni-shim")

    wait_until(lambda: not ifbs(node), LIMIT_S)
    node.wait_ready()


def test_start_removes_only_our_devices_that_have_lost_their_pod(node):
    node.exec(["ip", "link", "add", "bwpother", "type", "ifb"])
    with pod(node):
        kept = ifbs(node)
        with pod(node) as lost:
            node.stop("cni-shim")
            node.exec(["ip", "-n", lost.pod, "link", "del", "eth0"])

            node.start("cni-shim")

            wait_until(lambda: ifbs(node) == kept, LIMIT_S)
            node.wait_ready()
    node.exec(["ip", "link", "del", "bwpother"])


def test_entry_of_another_program_limits_alone(node):
    [path] = node.layout.conf_dir.glob("*.conflist")
    ours = path.read_text()
    body = json.loads(ours)
    path.write_text(json.dumps(body | {"plugins": [*body["plugins"], REFERENCE]}))
    try:
        wait_until(lambda: not node.network().plugins[0]["capabilities"]["bandwidth"], LIMIT_S)
        wait_until(lambda: node.network().version == "1.0.0", LIMIT_S)
        with pod(node):
            assert (len(ifbs(node)), len(buckets(node))) == (1, 2)
    finally:
        path.write_text(ours)

    assert ifbs(node) == []
