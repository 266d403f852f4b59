"""Three nodes encrypt, and two of them are in a trusted subnet. Captures show what is clear."""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Iterator
from functools import partial
from itertools import permutations
from pathlib import Path

import pytest

from tests.debian_kernel.underlay import ALL_UDP, count, firewall
from tests.kernel.namespaces import Netns
from tests.lab.encryption.encrypted_lab import (
    PATIENCE_S,
    Status,
    encrypted_lab,
    router_of,
    start,
    until,
    wire,
)
from tests.lab.encryption.test_words_and_wire import captured, weave
from weave.router.v1 import router_pb2
from weave_lab import Lab, Node
from weave_lab.traffic import flowing

pytestmark = [pytest.mark.lab, pytest.mark.timeout(2 * PATIENCE_S)]

SECRET = "pack-my-box-with-jugs"
# It holds the addresses of n1 and n2, but not that of n3.
TRUSTED = {"WEAVE_TRUSTED_SUBNETS": "10.99.0.0/31,10.99.0.2/32,fd99::/127,fd99::2/128"}
_THIRD = """table bridge third {
  chain between {
    type filter hook forward priority -20;
    udp dport 6784 ip saddr . ip daddr { 10.99.0.1 . 10.99.0.2, 10.99.0.2 . 10.99.0.1 } accept
    udp dport 6784 counter
  }
}"""
_SEND = """import socket, sys
sender = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
for address in sys.argv[2:]:
    try:
        sender.sendto(sys.argv[1].encode(), (address, 6784))
    except PermissionError:
        pass
"""


def count_outside_the_pair(lab: Lab) -> None:
    wire(lab).run("nft", _THIRD)


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with encrypted_lab("t-trust", SECRET, 3, count_outside_the_pair, TRUSTED) as made:
        wait_for_trust(made, expected=True)
        yield made


def clear_outside_the_pair(switch: Netns) -> int:
    """Unencrypted tunnel packets since the start that were not between n1 and n2."""
    return int(switch.run("nft", "list table bridge third").split("packets ")[1].split()[0])


def status_of(node: Node) -> Status:
    with router_of(node) as router:
        status: Status = router.GetStatus(router_pb2.GetStatusRequest(), wait_for_ready=True)
    return status


def knows_of_no_failure(node: Node) -> bool:
    return not any(path.last_error for path in status_of(node).paths)


def is_lost(source: Node, target: Node, payload: str) -> bool:
    ping = ["ping", "-n", "-c1", "-W1", "-p", payload.encode().hex(), target.pod("a").address]
    return source.pod("a").exec(ping).returncode != 0


def wait_for_trust(lab: Lab, *, expected: bool) -> None:
    """Returns when all paths work, and only the one between n1 and n2 may be unencrypted."""

    def why_not(node: Node) -> str:
        status = status_of(node)
        trusted = int(expected and node.name != "n3")
        paths = [p for p in status.paths if p.state == router_pb2.PATH_STATE_ESTABLISHED]
        found = sum(p.trusted for p in paths), sum(p.encrypted for p in paths)
        return "" if status.ready and found == (trusted, 2 - trusted) else str(status)

    for node in lab.nodes():
        until(partial(why_not, node))


def readable_pairs(lab: Lab, file: Path) -> set[str]:
    """All pods ping each other. Returns the directions whose payload the capture shows."""
    pairs = {f"{a.name}-to-{b.name}": (a, b) for a, b in permutations(lab.nodes(), 2)}
    with captured(lab, file):
        for text, (source, target) in pairs.items():
            until(partial(is_lost, source, target, text))
        flush(lab, file)
    return {text for text in pairs if text.encode() in file.read_bytes()}


def flush(lab: Lab, file: Path) -> None:
    """Returns when the capture has all earlier packets. Pings between nodes are not encrypted."""
    n1, n2, _ = lab.nodes()
    mark = os.urandom(8)
    n1.exec(["ping", "-n", "-c1", "-W1", "-p", mark.hex(), n2.layout.address])
    until(lambda: mark not in file.read_bytes())


def test_only_packets_of_the_trusted_pair_are_readable(lab: Lab, tmp_path: Path) -> None:
    pair, readable = {"n1-to-n2", "n2-to-n1"}, set[str]()

    # The status warns of unencrypted packets a moment before the kernel sends them.
    def is_missing() -> bool:
        readable.update(readable_pairs(lab, tmp_path / f"{os.urandom(4).hex()}.pcap"))
        return not pair <= readable

    until(is_missing)

    assert readable == pair
    assert clear_outside_the_pair(wire(lab)) == 0


def test_status_says_which_peer_is_not_encrypted_and_why(lab: Lab) -> None:
    n1 = lab.node("n1")
    until(lambda: "a probe" if "pending" in weave(n1, "status", "connections") else "")

    lines = weave(n1, "status", "connections").splitlines()
    said = weave(n1, "encryption", "status")
    report = json.loads(weave(n1, "report"))["Router"]

    to_n2, to_n3 = (next(x for x in lines if f"({name})" in x) for name in ("n2", "n3"))
    assert "established unencrypted vxlan" in to_n2
    assert "(trusted subnet)" in to_n2
    assert "established encrypted" in to_n3
    assert "(n2) is trusted: packets to it are NOT encrypted" in said
    assert "(n3) is not trusted: the peer has an address outside the trusted subnets" in said
    assert not report["Encryption"]


def test_pod_cannot_send_tunnel_packets_to_a_trusted_node(lab: Lab, tmp_path: Path) -> None:
    """The node itself can, which shows that the capture would have the pod's packet."""
    n1, n2, n3 = lab.nodes()
    file, send = tmp_path / "wire.pcap", [sys.executable, "-c", _SEND]
    with captured(lab, file):
        n1.pod("a").exec([*send, "from-the-pod", n2.layout.address, n3.layout.address])
        n1.exec([*send, "node-to-trusted", n2.layout.address])
        n1.exec([*send, "node-to-other", n3.layout.address])
        flush(lab, file)

    texts = (b"from-the-pod", b"node-to-trusted", b"node-to-other")
    assert [text in file.read_bytes() for text in texts] == [False, True, False]


def test_no_packet_is_lost_while_a_trusting_router_is_killed(lab: Lab) -> None:
    here, there = lab.node("n1").pod("a"), lab.node("n2").pod("a")

    with flowing([(here, there), (there, here)], 0.05, 30.0) as stop:
        lab.node("n1").kill("router")
        start(lab.node("n1"))
        wait_for_trust(lab, expected=True)
        assert [each.lost for each in stop()] == [0, 0]


def test_option_of_one_node_ends_the_trust_and_begins_it_again(lab: Lab, tmp_path: Path) -> None:
    n1, n2, _ = lab.nodes()

    n2.stop("router")
    start(n2, environment={"WEAVE_TRUSTED_SUBNETS": "192.0.2.0/24"})
    wait_for_trust(lab, expected=False)

    before = count(wire(lab), "clear")
    assert readable_pairs(lab, tmp_path / "wire.pcap") == set()
    assert count(wire(lab), "clear") == before

    with flowing([(n1.pod("a"), n2.pod("a")), (n2.pod("a"), n1.pod("a"))], 0.05, 30.0) as stop:
        n2.stop("router")
        start(n2, environment=TRUSTED)
        wait_for_trust(lab, expected=True)
        assert [each.lost for each in stop()] == [0, 0]


def test_trusted_pair_relays_no_packet_of_the_third_node(lab: Lab, tmp_path: Path) -> None:
    """n2 is the only possible relay between the other two."""
    n1, _, n3 = lab.nodes()
    file, text = tmp_path / "wire.pcap", "through-a-relay"
    between = "iifname . oifname { n1 . n3, n3 . n1 }"

    with firewall(wire(lab), f"{between} {ALL_UDP}"), captured(lab, file):
        for node, other in ((n1, n3), (n3, n1)):
            until(partial(knows_of_no_failure, node))
            is_lost(node, other, text)
            assert "relay" not in weave(node, "status", "paths")
        flush(lab, file)

    assert text.encode() not in file.read_bytes()


def test_pair_is_encrypted_when_a_firewall_blocks_plain_vxlan(lab: Lab, tmp_path: Path) -> None:
    """The pair stays encrypted for a minute, so this test is the last one."""
    with firewall(wire(lab), "udp dport 6784"):
        wait_for_trust(lab, expected=False)

        assert readable_pairs(lab, tmp_path / "wire.pcap") == set()
    assert clear_outside_the_pair(wire(lab)) == 0
