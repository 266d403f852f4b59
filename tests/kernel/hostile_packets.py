"""Both address families for attacks of pods, and the packets that the guard has counted."""

from __future__ import annotations

import json
from dataclasses import dataclass

from tests.kernel.cluster import Node, Pod
from weave_model.prefix import Family

# Per second. It is low because a busy machine cannot reach the real limit.
FEW_FRAGMENTS = 15


@dataclass(frozen=True)
class Reassembly:
    """The memory for waiting fragments, and their time limit."""

    family: Family
    memory: str
    time: str

    def __str__(self) -> str:
        return f"IPv{self.family}"

    def shrink(self, node: Node) -> None:
        """Leaves memory for little more than the waiting fragments of one sender."""
        self.resize(node, FEW_FRAGMENTS * 20_000)
        node.netns.set_sysctl(self.time, "2")

    def resize(self, node: Node, size: int) -> None:
        """Gives the memory this many bytes."""
        node.netns.set_sysctl(self.memory.format("low"), "0")
        node.netns.set_sysctl(self.memory.format("high"), str(size))

    def address(self, pod: Pod) -> str:
        """A pod's address of this family."""
        return pod.ip if self.family is Family.IPV4 else pod.ip6


REASSEMBLY = [
    Reassembly(Family.IPV4, "net/ipv4/ipfrag_{}_thresh", "net/ipv4/ipfrag_time"),
    Reassembly(
        Family.IPV6,
        "net/netfilter/nf_conntrack_frag6_{}_thresh",
        "net/netfilter/nf_conntrack_frag6_timeout",
    ),
]


def packets_counted(node: Node, counter: str) -> int:
    """The value of one of our counters."""
    listed = node.netns.run("nft", "-j", "list", "counter", "inet", "weave", counter)
    (count,) = [e["counter"]["packets"] for e in json.loads(listed)["nftables"] if "counter" in e]
    assert isinstance(count, int)
    return count
