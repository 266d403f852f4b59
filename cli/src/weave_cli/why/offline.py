"""Reads the kernel while the router of this node is down.

A child process runs the router's own readers, see `weave_router.answers.offline`. No plan exists
then, so the reader of `weave verify` finds the path to the other node.
"""

from __future__ import annotations

import contextlib
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from weave.router.v1.router_pb2 import PATH_STATE_ESTABLISHED
from weave.router.v1.router_pb2_grpc import RouterStub
from weave_cli.failure import Unusable
from weave_cli.verify.beliefs import bare
from weave_cli.verify.seen import Hop
from weave_cli.why.facts import Case, addresses_of
from weave_cli.why.steps import Step, passes, stops
from weave_client import Node

_WIREGUARD = "weave-wg"
_VXLAN = ("vxlan-6784", "vxlan6-6784")
# The root file system of the containers is read-only.
_SCRATCH = "/dev/shm"  # noqa: S108 - the folder in it has a random name and mode 0700


class _OfflineNode(Node):
    def __init__(self, run_dir: Path, child: Node) -> None:
        super().__init__(run_dir)
        self._child = child

    @property
    def router(self) -> RouterStub:
        return self._child.router


@contextlib.contextmanager
def without_router(run_dir: Path, problem: str) -> Iterator[Node]:
    """This node, with the child process in place of its router. Raises Unusable."""
    with tempfile.TemporaryDirectory(prefix="weave-why-", dir=_SCRATCH) as private:
        Path(private, "router").mkdir()
        # -P: root may run the command in any folder.
        command = [sys.executable, "-P", "-m", "weave_router.answers.offline"]
        command += [f"{run_dir}/ipam/api.sock", f"{private}/router/api.sock"]
        pipe = subprocess.PIPE
        with subprocess.Popen(
            command, stdin=pipe, stdout=pipe, text=True, start_new_session=True
        ) as child:
            assert child.stdout is not None
            said = child.stdout.readline().strip() or "its reader did not start"
            if said != "ready":
                raise Unusable(f"{problem}; the kernel alone gives no answer: {said}")
            with Node(private) as served, _OfflineNode(run_dir, served) as node:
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
