"""Reads the kernel while the router of this node is down.

A child runs the router's own readers, see `weave_router.service.answers.offline`. No plan exists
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
from weave_cli.console.failure import Unusable
from weave_cli.diagnosis.verify.beliefs import bare
from weave_cli.diagnosis.verify.seen import Hop
from weave_cli.diagnosis.why import remedies
from weave_cli.diagnosis.why.facts import Case, addresses_of, nickname
from weave_cli.diagnosis.why.steps import Step, passes, stops, unclear
from weave_client import Node
from weave_model.footprint import FOOTPRINT
from weave_model.peer import PeerName
from weave_model.prefix import Prefix

_WIREGUARD = "weave-wg"
_VXLAN = FOOTPRINT.vxlan_devices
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
        command = [sys.executable, "-P", "-m", "weave_router.service.answers.offline"]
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
    from weave_cli.diagnosis.verify.kernel_reader import look

    found = look([case.remote.address]).hops[case.remote.address]
    outer = look([found.end]).hops[found.end] if found.end else found
    return outer if outer.device.startswith(_WIREGUARD) else found


def path(case: Case, found: Hop) -> Step:
    """Whether the kernel sends packets to the other node, or to a relay."""
    assert case.remote is not None
    name, gossip = case.node_of(case.remote), case.answers.gossip
    if found.refusal:
        text = f"this node does not send packets to {name}: {found.refusal}"
        return stops("path", text, remedies.of_refusal(case, found.refusal))
    if found.device.startswith(_WIREGUARD):
        return passes("path", f"packets to {name} enter {found.device}")
    advice, is_tunnel = remedies.of_node(case), found.device in _VXLAN
    if is_tunnel and found.end is None:
        text = f"{found.device} has lost the FDB entry or the neighbour entry for {name}"
        return stops("path", text, advice)
    end = bare(found.end or case.remote.address)
    text = f"packets to {name} go to {end} through {found.device}"
    meant = _peer_at(case, found.gateway) if is_tunnel else case.remote.peer
    if found.end and (gossip is None or not meant):
        return unclear("path", f"{text}, and gossip does not say whether that is right")
    reached = _peer_at(case, found.end)
    # Behind NAT a peer has another address. Answers to its probes prove the FDB entry.
    is_probed = case.path_back is not None and case.path_back.state == PATH_STATE_ESTABLISHED
    if reached == meant or (is_tunnel and is_probed and not reached):
        return passes("path", text)
    if is_tunnel:
        owner = nickname(case.answers, meant)
        return stops("path", f"the FDB entry for {owner} leads to {end}, not to {owner}", advice)
    text = f"a route or rule of this node leads packets for {case.remote} to {found.device}"
    return stops("routes", text, remedies.of_wrong_route(case, case.remote))


def _peer_at(case: Case, address: Prefix | None) -> str:
    """The peer with this underlay or link-local address. Empty: there is none."""
    for peer in case.answers.gossip.peers if case.answers.gossip else ():
        link_local = Prefix.from_bytes(PeerName.parse(peer.name).link_local, 128)
        if address in (link_local, *addresses_of(peer)):
            return peer.name
    return ""
