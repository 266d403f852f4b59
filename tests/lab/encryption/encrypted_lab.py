"""A cluster that encrypts packets of pods, with the WireGuard of the kernel or in user space."""

from __future__ import annotations

import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path

import grpc

from tests.debian_kernel.underlay import counted
from tests.kernel.namespaces import Netns
from weave.router.v1 import router_pb2, router_pb2_grpc
from weave_lab import Lab, LabSpec, Node
from weave_lab.errors import LabError
from weave_lab.services import SERVICES, SLEEVE_ID, Service
from weave_router.kernel.host.wireguard import WireguardDevices

# The tests also run in a virtual machine without hardware support.
PATIENCE_S = 400
_SHORTEST_PAUSE_S = 0.05
_SLEEVE_SOCKET = "sleeve/router.sock"
WITH_SLEEVE = {"WEAVE_SLEEVE_SOCKET": f"/run/weave/{_SLEEVE_SOCKET}"}
# Also where the kernel has WireGuard.
ONLY_SLEEVE = WITH_SLEEVE | {"PYTHONPATH": str(Path(__file__).with_name("without_wireguard"))}
_PACKET_LOOPS = Path(__file__).parents[3] / "services/sleeve/packets/build/sleeve.so"

Status = router_pb2.GetStatusResponse


@contextmanager
def encrypted_lab(
    name: str,
    secret: str,
    nodes: int = 2,
    wiring: Callable[[Lab], None] = lambda _: None,
    variables: Mapping[str, str] | None = None,
) -> Iterator[Lab]:
    """Nodes that have encrypted since they booted, with a pod on each. `wiring` changes the network
    between them before the services start. All services get the `variables`."""
    with unstarted_lab(name, secret, nodes, variables) as made:
        wiring(made)
        start(*made.nodes())
        for node in made.nodes():
            node.add_pod("a")
        yield made


@contextmanager
def unstarted_lab(
    name: str, secret: str, nodes: int = 2, variables: Mapping[str, str] | None = None
) -> Iterator[Lab]:
    """The same nodes before their services start. With an empty `secret` they have none."""
    environment = {**({"WEAVE_PASSWORD": secret} if secret else {}), **(variables or {})}
    in_user_space = not WireguardDevices.is_possible()
    if in_user_space:
        environment |= WITH_SLEEVE
    spec = LabSpec(name=name, nodes=nodes, environment=environment)
    with Lab.create(spec) as made, counted(wire(made)), ExitStack() as sleeves:
        if in_user_space:
            for node in made.nodes():
                sleeves.enter_context(sleeve(node))
        yield made


@contextmanager
def sleeve(node: Node) -> Iterator[subprocess.Popen[bytes]]:
    """WireGuard in user space for this node."""
    # The machine may allow only root to open it.
    tun = "[ -e /run/tun ] || (mknod -m 666 /run/tun c 10 200 && mount -B /run/tun /dev/net/tun)"
    done = node.exec(["sh", "-c", tun])
    assert done.returncode == 0, done.stderr
    # Inside the node, this user can also read a checkout below /root.
    user = ["setpriv", f"--reuid={SLEEVE_ID}", f"--regid={SLEEVE_ID}", "--clear-groups", "--"]
    program = [
        sys.executable,
        "-m",
        "weave_sleeve",
        f"/run/weave/{_SLEEVE_SOCKET}",
        str(_PACKET_LOOPS),
    ]
    with sleeve_log(node).open("a") as log:
        process = subprocess.Popen(
            [*node.enter(), *user, *program], stdout=log, stderr=log, env=node.environment()
        )
    try:
        yield process
    finally:
        process.kill()
        process.wait()


def sleeve_log(node: Node) -> Path:
    """The output of the process. Only a node whose kernel has no WireGuard has this file."""
    return node.layout.log_dir / "sleeve.log"


def wire(lab: Lab) -> Netns:
    """The namespace that all packets between the nodes pass."""
    return Netns(lab.layout.wire_netns)


def start(*nodes: Node, environment: Mapping[str, str] | None = None) -> None:
    """Starts the services that do not run, and waits until pods can be added."""
    for service in SERVICES:
        for node in nodes:
            _start(node, service, environment)
    for node in nodes:
        until(node.not_ready_reason)


def _start(node: Node, service: Service, environment: Mapping[str, str] | None) -> None:
    """On a busy machine gossip stops, because its certificates take too long. Kubernetes would
    start it again."""

    def why_not() -> str:
        node.launch(service.name, environment=environment)
        try:
            node.wait_serving(service, PATIENCE_S)
        except LabError as error:
            return str(error)
        return ""

    until(why_not)


def until(why_not: Callable[[], object]) -> None:
    """Returns when there is no reason any more.

    Each question is work for the services, too, so most of the time there is none.
    """
    deadline = time.monotonic() + PATIENCE_S
    asked = time.monotonic()
    while reason := why_not():
        answered = time.monotonic()
        assert answered < deadline, reason
        time.sleep(max(_SHORTEST_PAUSE_S, 3 * (answered - asked)))
        asked = time.monotonic()


@contextmanager
def router_of(node: Node) -> Iterator[router_pb2_grpc.RouterStub]:
    """The interface of the node's router."""
    with grpc.insecure_channel(f"unix://{node.layout.run_dir}/router/api.sock") as channel:
        yield router_pb2_grpc.RouterStub(channel)


def wait(lab: Lab, holds: Callable[[Status], bool]) -> None:
    """Returns when the status of all routers is as wanted."""
    for node in lab.nodes():
        with router_of(node) as router:

            def why_not(router: router_pb2_grpc.RouterStub = router) -> str:
                status = router.GetStatus(router_pb2.GetStatusRequest(), wait_for_ready=True)
                return "" if holds(status) else str(status)

            until(why_not)


def is_encrypted(status: Status) -> bool:
    """Do all paths lead through WireGuard, and does the other end answer there?"""
    return bool(status.paths) and all(path.encrypted for path in status.paths)
