"""Two of three nodes are reached only at the ExternalIP of their Node, which a gateway has."""

from contextlib import ExitStack
from functools import partial
from itertools import permutations

import pytest

from tests.debian_kernel.underlay import counted
from tests.lab.encryption.encrypted_lab import (
    PATIENCE_S,
    WITH_SLEEVE,
    router_of,
    sleeve,
    start,
    until,
    wait,
    wire,
)
from tests.lab.encryption.test_encrypted_cluster import no_clear_packet
from tests.lab.encryption.test_nat import (
    GATEWAYS,
    NO_UDP,
    SECRET,
    entering,
    gateway_netns,
    is_lost,
    put_behind_gateways,
    run,
)
from tests.lab.kubernetes import Cluster
from weave.router.v1 import router_pb2
from weave_kubernetes.testing.api_server import node as node_object
from weave_lab import Lab, LabSpec
from weave_lab.layout import UNDERLAY_IPV4
from weave_lab.traffic import flowing

pytestmark = [pytest.mark.lab, pytest.mark.timeout(2 * PATIENCE_S)]

NAME = "t-nat11"
EXTERNAL = {name: f"{UNDERLAY_IPV4}.{number}" for name, number in GATEWAYS.items()}
RULES = """
table ip nat {{
    chain incoming {{
        type nat hook prerouting priority dstnat
        iifname outside dnat to {}
    }}
    chain outgoing {{
        type nat hook postrouting priority srcnat
        oifname outside masquerade
    }}
}}
"""


@pytest.fixture(scope="module")
def lab():
    environment = {"WEAVE_PASSWORD": SECRET, **WITH_SLEEVE}
    spec = LabSpec(name=NAME, nodes=3, host="kubernetes", environment=environment)
    with ExitStack() as gateways, Lab.create(spec) as made, ExitStack() as stack:
        stack.enter_context(counted(wire(made)))
        for name in GATEWAYS:
            gateways.callback(run, "ip", "netns", "del", gateway_netns(NAME, name))
        put_behind_gateways(made, RULES.format)
        for name, address in EXTERNAL.items():
            item = node_object(name, made.node(name).layout.address)
            item["status"]["addresses"].append({"type": "ExternalIP", "address": address})
            Cluster(made).request("PUT", f"/api/v1/nodes/{name}", item)
        for node in made.nodes():
            stack.enter_context(sleeve(node))
        start(*made.nodes())
        for node in made.nodes():
            node.add_pod("a")
        yield made


def all_pods_reach_each_other(lab):
    pairs = list(permutations((node.pod("a") for node in lab.nodes()), 2))
    for source, target in pairs:
        until(partial(is_lost, source, target))
    return pairs


def wait_for_udp(lab):
    """No path takes a relay or TCP."""
    outer = {n.layout.address: EXTERNAL.get(n.name, n.layout.address) for n in lab.nodes()}

    def is_straight(path):
        wanted = router_pb2.TRANSPORT_WIREGUARD, router_pb2.PATH_STATE_ESTABLISHED
        is_there = path.endpoint_address == outer.get(path.underlay_address)
        return is_there and (path.transport, path.state) == wanted

    wait(lab, lambda status: sum(map(is_straight, status.paths)) == 2)


def test_wireguard_takes_the_external_addresses(lab):
    with no_clear_packet(lab):
        wait_for_udp(lab)
        all_pods_reach_each_other(lab)


def test_key_rotation_loses_no_packet(lab):
    wait_for_udp(lab)

    with flowing(all_pods_reach_each_other(lab), interval_s=0.1, late_s=30.0) as stop:
        with router_of(lab.node("n1")) as router:
            router.RotateKeys(router_pb2.RotateKeysRequest())
        wait(lab, lambda status: status.key_round == 1)
        assert {each.lost for each in stop()} == {0}


def test_packets_take_tcp_while_a_gateway_blocks_udp(lab):
    gateway = entering(gateway_netns(NAME, "n1"))
    wait_for_udp(lab)

    run(*gateway, "nft", "-f", "-", text=NO_UDP)
    wait(lab, lambda status: router_pb2.TRANSPORT_TCP in {p.transport for p in status.paths})
    all_pods_reach_each_other(lab)

    run(*gateway, "nft", "delete table ip firewall")
    wait_for_udp(lab)
