"""A kernel, real or simulated, for the tests of its contract."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import TypeVar

from weave_model.attachment import AttachmentKey, ContainerId, Route
from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix
from weave_model.ring import OwnedBlock, RingView
from weave_router.attach.pod_ports import pod_link
from weave_router.core import naming
from weave_router.core.attach import ports, sandbox
from weave_router.core.attach.attachments import Attachment, Phase, Record
from weave_router.core.changes.diff import diff
from weave_router.core.planner import plan
from weave_router.core.planner.inputs import Inputs, Options, Peer
from weave_router.core.rules.connections import Connection
from weave_router.core.state import KernelState
from weave_router.kernel.api import Kernel
from weave_router.kernel.pod_link import PodLink
from weave_router.testing.features import SHARES
from weave_router.testing.paths import with_peers

T = TypeVar("T")

SELF = PeerName.parse("02:00:00:00:00:01")

OTHER = PeerName.parse("02:00:00:00:00:02")

THIRD = PeerName.parse("02:00:00:00:00:03")

V4 = Prefix.parse("10.32.0.0/12")

V6 = Prefix.parse("fd00:32::/32")

OVERLAY = (Prefix.parse("10.32.0.1"), Prefix.parse("fd00:32::1"))

SWITCHES = (
    "net/ipv4/ip_forward",
    "net/ipv6/conf/all/forwarding",
    "net/ipv6/conf/vxlan-6784/disable_ipv6",
    "net/ipv4/conf/vxlan-6784/rp_filter",
)


def ring(universe: Prefix, *owners: PeerName) -> RingView:
    """A universe in equal parts, one per owner. The number of owners is a power of two."""
    blocks = [universe]
    while len(blocks) < len(owners):
        blocks = [half for block in blocks for half in block.halves()]
    owned = (OwnedBlock(block, owner) for block, owner in zip(blocks, owners, strict=True))
    return RingView(universe, tuple(owned))


def inputs(*records: Record, owners: tuple[PeerName, ...] = (SELF, OTHER)) -> Inputs:
    """Inputs with two nodes, both address families and these attachments."""
    made = Inputs(
        options=Options(SELF, (Prefix.parse("10.99.0.1"),), 1450, (V4, V6)),
        overlay=OVERLAY,
        rings={Family.IPV4: ring(V4, *owners), Family.IPV6: ring(V6, *owners)},
        ports=tuple(map(ports.port, records)),
        shares=SHARES,
    )
    addresses = {OTHER: "10.99.0.2", THIRD: "10.99.0.3"}
    return with_peers(made, (Peer(name, (Prefix.parse(at),)) for name, at in addresses.items()))


@dataclass
class Rig:
    """A kernel under test.

    `inside` runs a function in the kernel's namespace, and `sandbox` is a fresh namespace. `track`
    adds a tracked connection, and `tracked` returns all of them.
    """

    kernel: Kernel
    inside: Callable[[Callable[[], object]], object]
    sandbox: str
    own_namespace: str
    # Replaces the sandbox by another namespace.
    renew_sandbox: Callable[[], None]
    track: Callable[[Connection], None]
    tracked: Callable[[], set[Connection]]
    # Objects and their methods that the kernel reads with. Each call is one part of a read.
    reads: Sequence[tuple[object, str]] = ()

    def do(self, work: Callable[[], T]) -> T:
        """Runs a function in the kernel's namespace."""
        return self.inside(work)  # type: ignore[return-value]

    def found(self) -> KernelState:
        """The state of the kernel."""
        return self.do(lambda: self.kernel.found(SWITCHES))

    def reconcile(self, wanted: Inputs) -> KernelState:
        """One round. Fails if the kernel refuses an operation."""
        found = self.found()
        desired = plan.plan(wanted, found)
        failed = self.do(lambda: self.kernel.apply(diff(desired, found)))
        assert failed == []
        return desired

    def attach(self, record: Record, *, routes: tuple[Route, ...] | None = None) -> Record:
        """Prepares and activates an attachment."""
        attachment = record.attachment
        if routes is None:
            routes = sandbox.default_routes(attachment)
        pod = self.pod_link(record, routes)
        installed = self.do(lambda: self.kernel.attach(pod, attachment.netns_path))
        opening = ports.opening(ports.port(record), OVERLAY)
        assert self.do(lambda: self.kernel.apply_to_pod(opening)) == []
        return replace(
            record,
            phase=Phase.ACTIVE,
            routes=installed.routes,
            identity=installed.identity,
            is_separate=installed.is_separate,
        )

    def pod_link(self, record: Record, routes: tuple[Route, ...]) -> PodLink:
        """The link that an attach requests."""
        return pod_link(record, routes, sandbox.universe_routes(record.attachment, (V4, V6)))

    def record(self, container: str = "c1", interface: str = "eth0", *addresses: str) -> Record:
        """An attachment to the sandbox."""
        key = AttachmentKey("weave", ContainerId(container), interface)
        wanted = addresses or ("10.32.0.2", "fd00:32::2")
        prefixes = tuple(Prefix.parse(text) for text in wanted)
        attachment = Attachment(key, prefixes, netns_path=self.sandbox)
        return Record(attachment, naming.pod_link(key), Phase.PREPARED, 1450)
