"""A node whose services return fixed answers and store the requests."""

from __future__ import annotations

import socket
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import grpc

from weave.cni.v1 import cni_pb2, cni_pb2_grpc
from weave.gossip.v1 import gossip_pb2, gossip_pb2_grpc
from weave.ipam.v1 import ipam_pb2, ipam_pb2_grpc
from weave.npc.v1 import npc_pb2, npc_pb2_grpc
from weave.router.v1 import router_pb2, router_pb2_grpc
from weave_client.testing.answers import (
    BLOCKED,
    CONTAINER,
    N3,
    cni_status,
    dry_run,
    explained,
    flow,
    gossip_status,
    ipam_status,
    key,
    record,
    router_status,
)


class FakeNode:
    """Returns `answers` by name of the RPC. `requests` contains all requests in order.

    An answer can be a function of the request.
    """

    def __init__(self, run_dir: Path) -> None:
        self.run_dir = run_dir
        self.answers: dict[tuple[str, str], Any] = {
            ("gossip", "GetStatus"): gossip_status(),
            ("gossip", "Connect"): gossip_pb2.ConnectResponse(),
            ("gossip", "Forget"): gossip_pb2.ForgetResponse(),
            ("ipam", "GetStatus"): ipam_status(),
            ("ipam", "Prime"): ipam_pb2.PrimeResponse(),
            ("ipam", "Leave"): ipam_pb2.LeaveResponse(addresses="524288"),
            ("ipam", "Reclaim"): ipam_pb2.ReclaimResponse(peer=N3, addresses="262144"),
            ("ipam", "List"): ipam_pb2.ListResponse(
                allocations=[
                    ipam_pb2.Allocation(key=key(CONTAINER), addresses=["10.32.0.2/32"]),
                    ipam_pb2.Allocation(
                        key=key("weave:expose", "weave"), addresses=["10.32.0.1/32"]
                    ),
                ]
            ),
            ("router", "GetStatus"): router_status(),
            ("router", "ListAttachments"): router_pb2.ListAttachmentsResponse(
                items=[
                    router_pb2.ListAttachmentsResponse.Item(
                        attachment=router_pb2.Attachment(
                            key=key(CONTAINER), mac="0e:00:0a:20:00:02"
                        )
                    )
                ]
            ),
            ("router", "Expose"): router_pb2.ExposeResponse(addresses=["10.32.0.1/32"]),
            ("router", "Hide"): router_pb2.HideResponse(addresses=["10.32.0.1/32"]),
            ("router", "SetEncryption"): router_pb2.SetEncryptionResponse(),
            ("router", "RotateKeys"): router_pb2.RotateKeysResponse(),
            ("router", "Reset"): router_pb2.ResetResponse(left=["net.ipv4.ip_forward=1"]),
            ("npc", "Explain"): explained(),
            ("npc", "Verify"): npc_pb2.VerifyResponse(differences=["missing chain"]),
            ("npc", "DryRun"): dry_run(),
            ("npc", "ListDrops"): npc_pb2.ListDropsResponse(
                latest=[
                    npc_pb2.WatchDropsResponse(
                        connection=BLOCKED, reason="ingress denied", nearest="rule 1", staged=True
                    )
                ],
                staged=[
                    npc_pb2.ListDropsResponse.Staged(policy="NetworkPolicy shop/db", connections=7)
                ],
            ),
            ("npc", "WatchDrops"): [
                npc_pb2.WatchDropsResponse(
                    direction="ingress", connection=BLOCKED, reason="ingress denied"
                )
            ],
            ("npc", "ReadRecord"): npc_pb2.ReadRecordResponse(record=record()),
            ("npc", "ListFlows"): npc_pb2.ListFlowsResponse(flows=[flow(npc_pb2.FLOW_STATE_OPEN)]),
            ("npc", "WatchFlows"): [
                npc_pb2.WatchFlowsResponse(
                    flows=[flow(npc_pb2.FLOW_STATE_NEW, time_unix_s=1709611869)], left_out=7
                )
            ],
            ("cni", "GetStatus"): cni_status(),
            ("cni", "Withdraw"): cni_pb2.WithdrawResponse(removed=["/opt/cni/bin/weave-net"]),
            ("cni", "Attach"): cni_pb2.AttachResponse(addresses=["10.32.0.9/32"]),
            ("cni", "Detach"): cni_pb2.DetachResponse(addresses=["10.32.0.9/32"]),
        }
        self.requests: list[tuple[str, str, Any]] = []
        self._servers = {name: self._serve(name) for name in _REGISTER}

    def fail(self, service: str, rpc: str, code: grpc.StatusCode, text: str) -> None:
        """Makes this RPC return an error from now on."""
        self.answers[service, rpc] = (code, text)

    def down(self, service: str) -> None:
        """Stops a service as a crash does: its socket stays, but nothing listens on it."""
        self._servers.pop(service).stop(None).wait()
        path = self.run_dir / service / "api.sock"
        path.unlink(missing_ok=True)
        with socket.socket(socket.AF_UNIX) as left_behind:
            left_behind.bind(str(path))

    def up(self, service: str) -> None:
        """Starts a service again."""
        self._servers[service] = self._serve(service)

    def close(self) -> None:
        for server in self._servers.values():
            server.stop(None).wait()

    def handle(self, service: str, rpc: str, request: Any, context: grpc.ServicerContext) -> Any:
        self.requests.append((service, rpc, request))
        answer = self.answers[service, rpc]
        if callable(answer):
            answer = answer(request)
        if isinstance(answer, tuple):
            context.abort(*answer)
        return iter(answer) if isinstance(answer, list) else answer

    def _serve(self, service: str) -> grpc.Server:
        folder = self.run_dir / service
        folder.mkdir(exist_ok=True)
        (folder / "api.sock").unlink(missing_ok=True)
        server = grpc.server(ThreadPoolExecutor(2))
        _REGISTER[service](_AnyServicer(self, service), server)
        server.add_insecure_port(f"unix://{folder / 'api.sock'}")
        server.start()
        return server


_REGISTER: dict[str, Any] = {
    "gossip": gossip_pb2_grpc.add_GossipServicer_to_server,
    "ipam": ipam_pb2_grpc.add_IpamServicer_to_server,
    "router": router_pb2_grpc.add_RouterServicer_to_server,
    "npc": npc_pb2_grpc.add_NpcServicer_to_server,
    "cni": cni_pb2_grpc.add_CniServicer_to_server,
}


class _AnyServicer:
    """Passes each RPC of a service to the node."""

    def __init__(self, node: FakeNode, service: str) -> None:
        self._node = node
        self._service = service

    def __getattr__(self, rpc: str) -> Any:
        return lambda request, context: self._node.handle(self._service, rpc, request, context)
