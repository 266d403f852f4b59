"""Reads the kernel while the router of this node is down.

A child process runs the router's own readers, see `weave_router.answers.offline`. No plan exists
then, so the reader of `weave verify` finds the path to the other node.
"""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from typing import Any, cast

import grpc

from weave.ipam.v1 import ipam_pb2
from weave.router.v1.router_pb2 import PATH_STATE_ESTABLISHED
from weave.router.v1.router_pb2_grpc import RouterStub
from weave_cli.failure import Unusable
from weave_cli.verify.beliefs import bare
from weave_cli.verify.seen import Hop
from weave_cli.why.facts import Case, addresses_of
from weave_cli.why.steps import Step, passes, stops
from weave_client import ANSWER_TIMEOUT_S, Node, ServiceError, errors_of

_WIREGUARD = "weave-wg"
_VXLAN = ("vxlan-6784", "vxlan6-6784")


class _Pipe:
    """What a gRPC stub needs of a channel. Other programs cannot connect to a pipe."""

    def __init__(self, child: subprocess.Popen[bytes]) -> None:
        self._child = child

    def call(self, method: str, request: Any) -> bytes:
        assert self._child.stdin is not None
        assert self._child.stdout is not None
        with contextlib.suppress(BrokenPipeError):
            self._child.stdin.write(f"{method} {request.SerializeToString().hex()}\n".encode())
            self._child.stdin.flush()
        word, _, rest = self._child.stdout.readline().decode().strip().partition(" ")
        if word != "ok":
            reason = rest or "the process that reads the kernel has ended"
            raise ServiceError(f"router: {reason}", grpc.StatusCode.UNAVAILABLE, reason)
        return bytes.fromhex(rest)

    def unary_unary(self, path: str, response_deserializer: Any, **_: object) -> Callable[..., Any]:
        method = path.rpartition("/")[2]
        return lambda request, **_: response_deserializer(self.call(method, request))


class _OfflineNode(Node):
    def __init__(self, run_dir: os.PathLike[str], pipe: _Pipe) -> None:
        super().__init__(run_dir)
        self._pipe = pipe

    @property
    def router(self) -> RouterStub:
        return RouterStub(cast("grpc.Channel", self._pipe))


@contextlib.contextmanager
def without_router(run_dir: os.PathLike[str], problem: str) -> Iterator[Node]:
    """This node, with the child process in place of its router. Raises Unusable."""
    # -P: root may run the command in any folder.
    command = [sys.executable, "-P", "-m", "weave_router.answers.offline"]
    with (
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as child,
        _OfflineNode(run_dir, pipe := _Pipe(child)) as node,
    ):
        try:
            with errors_of("ipam"):
                pipe.call("Start", node.ipam.List(ipam_pb2.ListRequest(), timeout=ANSWER_TIMEOUT_S))
        except ServiceError as failure:
            raise Unusable(
                f"{problem}; the kernel alone gives no answer: {failure.reason}"
            ) from failure
        yield node


def hop(case: Case) -> Hop | None:
    """Where packets to the pod of the other node go. None: there is no such pod."""
    if case.remote is None:
        return None
    # Its import takes longer than most commands.
    from weave_cli.verify.kernel_reader import look

    found = look([case.remote.address]).hops[case.remote.address]
    outer = look([found.end]).hops[found.end] if found.end else found
    return outer if outer.device.startswith(_WIREGUARD) else found


def path(case: Case, found: Hop) -> Step:
    """Whether the kernel sends packets to a peer. Any peer may be a relay."""
    assert case.remote is not None
    name, gossip = case.node_of(case.remote), case.answers.gossip
    if found.refusal:
        return stops("path", f"this node does not send packets to {name}: {found.refusal}")
    if found.device.startswith(_WIREGUARD):
        return passes("path", f"packets to {name} enter {found.device}")
    peers = gossip.peers if gossip else ()
    is_known = any(found.end in addresses_of(peer) for peer in peers)
    # Behind NAT a peer has another address. Answers to its probes prove the FDB entry.
    is_probed = case.path_back is not None and case.path_back.state == PATH_STATE_ESTABLISHED
    if found.end and (is_known or gossip is None or (is_probed and found.device in _VXLAN)):
        return passes("path", f"packets to {name} go to {bare(found.end)} through {found.device}")
    if found.device not in _VXLAN:
        text = f"a route or rule of this node leads packets for {case.remote} to {found.device}"
        return stops("routes", text, f"Find it with `ip route get {case.remote.bare}`")
    text = f"{found.device} has lost the FDB entry or the neighbour entry for {name}"
    if found.end:
        text = f"the FDB entry for {name} leads to {bare(found.end)}, which no node has"
    return stops("path", text, "The router restores it when it starts")
