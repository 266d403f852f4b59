"""The services of one node, with the answers that they give in a healthy cluster of some size."""

from __future__ import annotations

import queue
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import grpc

from bench.tools.cluster import WORKLOADS, name_of
from weave.diagnosis.v1 import diagnosis_pb2
from weave.diagnosis.v1.carrier_pb2 import Answer, Question
from weave.gossip.v1 import gossip_pb2
from weave.npc.v1 import npc_pb2
from weave.router.v1 import router_pb2
from weave_cli.diagnosis.summary import summary
from weave_cli.sources import mesh
from weave_client import Node
from weave_client.testing import answers
from weave_client.testing.node import FakeNode

_LINKS = 8


class SimulatedNode(FakeNode):
    """Its peers answer through the mesh, each after the time that a summary takes here."""

    def __init__(self, run_dir: Path, nodes: int) -> None:
        super().__init__(run_dir)
        peers = [answers.N1, *(f"02:00:00:00:{n >> 8:02x}:{n & 255:02x}" for n in range(1, nodes))]
        self._describe(peers)
        self._inbox: queue.Queue[gossip_pb2.ReceiveResponse] = queue.Queue()
        with Node(run_dir) as own:
            summary(own)
            start = time.perf_counter()
            told = diagnosis_pb2.GetSummaryResponse(summary=summary(own))
        self._summary, self._summary_s = told.SerializeToString(), time.perf_counter() - start

    def handle(self, service: str, rpc: str, request: Any, context: grpc.ServicerContext) -> Any:
        if rpc == "Send":
            return self._send(request)
        if rpc == "Receive":
            context.send_initial_metadata(())
            return self._receive(context) if request.topic == mesh.TOPIC_ANSWERS else iter(())
        if (service, rpc) == ("gossip", "GetStatus") and request.brief:
            return self._brief
        return super().handle(service, rpc, request, context)

    def _send(self, request: gossip_pb2.SendRequest) -> gossip_pb2.SendResponse:
        if request.topic == mesh.TOPIC_QUESTIONS:
            number = Question.FromString(request.payload).id
            payload = Answer(id=number, response=self._summary, end=Answer.End())
            message = gossip_pb2.ReceiveResponse(
                source=request.peer, payload=payload.SerializeToString()
            )
            threading.Timer(self._summary_s, self._inbox.put, [message]).start()
        return gossip_pb2.SendResponse()

    def _receive(self, context: grpc.ServicerContext) -> Iterator[gossip_pb2.ReceiveResponse]:
        while context.is_active():
            try:
                yield self._inbox.get(timeout=0.1)
            except queue.Empty:
                continue

    def _describe(self, peers: list[str]) -> None:
        gossip = gossip_pb2.GetStatusResponse(version="1", name=peers[0], nickname=name_of(0))
        router = router_pb2.GetStatusResponse(ready=True, mtu=1450, attachments=2)
        for number, peer in enumerate(peers):
            gossip.peers.add(name=peer, nickname=name_of(number), reachable=True)
            if number:
                router.paths.append(answers.router_status().paths[0])
                router.paths[-1].peer = peer
        self._brief = gossip_pb2.GetStatusResponse.FromString(gossip.SerializeToString())
        for each in gossip.peers:
            for peer in peers[:_LINKS]:
                each.links.add(peer=peer, address="192.168.0.1:6783", established=True)
        items = [_item(name, f"10.32.0.{at}") for at, name in enumerate(("app-0-0", "app-1-1"), 2)]
        self.answers |= {
            ("gossip", "GetStatus"): gossip,
            ("router", "GetStatus"): router,
            ("router", "ListAttachments"): router_pb2.ListAttachmentsResponse(items=items),
            ("router", "Check"): router_pb2.CheckResponse(),
            ("router", "Inspect"): router_pb2.InspectResponse(),
            ("npc", "ReadRecord"): npc_pb2.ReadRecordResponse(record=_record()),
            ("npc", "DryRun"): npc_pb2.DryRunResponse(node=name_of(0), record=_record(calls=0)),
        }
        self.fail("router", "TraceConnection", grpc.StatusCode.UNAVAILABLE, "it is simulated")


def _item(name: str, address: str) -> router_pb2.ListAttachmentsResponse.Item:
    item = router_pb2.ListAttachmentsResponse.Item(state=router_pb2.ATTACHMENT_STATE_ACTIVE)
    item.attachment.key.CopyFrom(answers.key(name))
    item.attachment.addresses.append(f"{address}/32")
    item.attachment.workload.namespace, item.attachment.workload.name = "shop", name
    return item


def _record(calls: int = 3) -> npc_pb2.Record:
    """Each workload calls the next few."""
    now = time.time()
    made = npc_pb2.Record(node=name_of(0), since_unix_s=now - 3600, until_unix_s=now)
    made.namespaces.append("shop")
    for number in range(WORKLOADS):
        app = f"app-{number}"
        made.parties.add(
            kind="pod", namespace="shop", name=app, controller="StatefulSet", labels={"app": app}
        )
        for step in range(1, calls + 1):
            edge = made.edges.add(source=number, destination=(number + step) % WORKLOADS)
            edge.direction, edge.protocol, edge.port = "egress", "TCP", 8080
            edge.answered, edge.last_unix_s, edge.verdict = 10, now, "allowed"
    return made
