"""A lab for each kind of path between the nodes n1 and n2."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from tests.debian_kernel.underlay import ALL_UDP, TUNNEL_PORTS, firewall
from tests.lab.encryption import encrypted_lab
from tests.lab.fast_path.test_fast_path import ON as FLOW_CACHE
from tests.lab.faults.scene import launch_npc
from weave.router.v1 import router_pb2 as pb
from weave_client import read_path
from weave_lab import Lab, LabSpec
from weave_router.kernel.host.wireguard import WireguardDevices

_SECRET = {"WEAVE_PASSWORD": "a-secret-for-the-fault-library"}


@dataclass(frozen=True, slots=True)
class Path:
    """`kind` and `port`: as in the status. `blocked`: what the network between the nodes drops."""

    name: str
    kind: str
    environment: Mapping[str, str] = field(default_factory=dict)
    blocked: str = ""
    port: int = 0

    @contextlib.contextmanager
    def lab(self) -> Iterator[Lab]:
        """Three nodes with npc. The routers only observe, or they would repair many faults."""
        environment = {"EXPECT_NPC": "true", "WEAVE_POD_SOURCE": "mesh", **self.environment}
        has_sleeve = "WEAVE_PASSWORD" in environment and ENCRYPTED == "sleeve"
        spec = LabSpec(
            name=f"t-why-{self.name[:3]}",
            nodes=3,
            address_range="10.32.0.0/12,fd00:32::/48",
            host="kubernetes",
            environment=environment | (encrypted_lab.WITH_SLEEVE if has_sleeve else {}),
            arguments={"router": ("--drift=observe",)},
        )
        with Lab.create(spec) as made, contextlib.ExitStack() as stack:
            for node in made.nodes() if has_sleeve else ():
                stack.enter_context(encrypted_lab.sleeve(node))
            if self.blocked:
                stack.enter_context(firewall(encrypted_lab.wire(made), self.blocked))
            launch_npc(made)
            encrypted_lab.start(*made.nodes())
            yield made

    def why_not_taken(self, lab: Lab) -> str:
        """The status of a router that does not take this path. Empty: both do."""
        for name, other in (("n1", "n2"), ("n2", "n1")):
            status = _status(lab, name)
            is_taken = any(
                (each.label, each.state) == (self.kind, "established")
                and each.underlay_address == lab.node(other).address
                and self.port in (0, each.udp_port)
                for each in map(read_path, status.paths)
            )
            lacks_cache = "WEAVE_FAST_PATH" in self.environment and status.fast_path.reason
            if not is_taken or lacks_cache or not status.ready:
                return f"{name}: {status}"
        return ""

    def is_replaced_by_tcp(self, lab: Lab) -> bool:
        """After repeated blocks of UDP, the routers stay on TCP for five minutes or more."""
        states = {(each.label, each.state) for each in map(read_path, _status(lab, "n1").paths)}
        return self.kind != "tcp" and ("tcp", "established") in states


def _status(lab: Lab, name: str) -> pb.GetStatusResponse:
    with encrypted_lab.router_of(lab.node(name)) as router:
        return router.GetStatus(pb.GetStatusRequest(), wait_for_ready=True, timeout=60)


# `.ci/nightly machines` has a kernel with WireGuard.
ENCRYPTED = "wireguard" if WireguardDevices.is_possible() else "sleeve"
PATHS = [
    Path("vxlan", "vxlan", port=6784),
    Path("direct", "direct", {"WEAVE_DIRECT": "1"}),
    Path("relay", "relay", blocked=f"iifname {{ n1, n2 }} oifname {{ n1, n2 }} {ALL_UDP}"),
    Path("fallback", "vxlan", blocked=TUNNEL_PORTS, port=6783),
    Path(ENCRYPTED, ENCRYPTED, _SECRET),
    Path("tcp", "tcp", _SECRET, blocked=ALL_UDP),
    Path("cache", "vxlan", FLOW_CACHE),
]
