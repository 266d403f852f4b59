"""Tells other nodes what only this one knows: its problems, and answers to questions."""

from __future__ import annotations

import asyncio
import contextlib
import json
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING

from weave.diagnosis.v1.diagnosis_pb2_grpc import add_DiagnosisServicer_to_server
from weave_cli.sidecar.peer_questions import PeerQuestions
from weave_cli.sidecar.servicer import Servicer
from weave_cli.sources.answers import ask
from weave_cli.web import problems
from weave_client import AsyncNode, Node, NotAnswering
from weave_model.errors import DomainError
from weave_model.version import VERSION
from weave_runtime.rpc import replication
from weave_runtime.rpc.server import Server
from weave_runtime.tasks.pulse import pulse

if TYPE_CHECKING:
    from weave.gossip.v1.gossip_pb2_grpc import GossipAsyncStub

PERIOD_S = 10.0
# A text may count something, and each new document goes to all nodes.
_REWORD_S = 60.0
# Longer than a restart of npc takes.
_AWAY_LOOKS = 3
_PAUSE_S = 1.0


async def serve(run_dir: Path) -> None:
    """Runs until cancelled. It needs the sockets of all services."""
    with Node(run_dir) as services:
        folder = run_dir / "diagnosis"
        folder.mkdir(parents=True, exist_ok=True)
        # With `runAsGroup`, Docker would take the groups of the other sockets from this container.
        server = Server(folder / "api.sock", group=str(folder.stat().st_gid), ready=lambda: "")
        server.add(add_DiagnosisServicer_to_server, Servicer(run_dir))
        async with server, AsyncNode(run_dir) as node, asyncio.TaskGroup() as tasks:
            while True:
                with contextlib.suppress(NotAnswering):
                    gossip = node.gossip
                    break
                await asyncio.sleep(_PAUSE_S)
            tasks.create_task(_publish(gossip, run_dir))
            await PeerQuestions(services, gossip, run_dir).serve()


async def _publish(gossip: GossipAsyncStub, run_dir: Path) -> None:
    now = asyncio.get_running_loop().time
    document = replication.OwnDocument(gossip, problems.TOPIC)
    told, reword_at = problems.Published(VERSION, ()), 0.0
    # The looks in a row without a ready npc, and what gossip has of that. None: not known.
    looks, said = 0, None
    with Node(run_dir) as node:
        while True:
            brief = "gossip", "ipam", "router"
            answers = await asyncio.to_thread(
                ask, node, *brief, "cni", brief=brief, without_peers=True
            )
            found = problems.to_publish(answers)
            if now() >= reword_at or {p.part for p in found} != {p.part for p in told.problems}:
                told, reword_at = problems.Published(VERSION, found), now() + _REWORD_S
            await document.publish(_encoded(told))
            has_failed = "npc" in answers.problems or bool(answers.npc and answers.npc.reason)
            looks = looks + 1 if has_failed else 0
            is_away, is_back = looks >= _AWAY_LOOKS, answers.npc and not looks
            if said is not is_away and (is_away or is_back):
                said = await _say_npc_away(gossip, is_away=is_away)
            await pulse(PERIOD_S)


async def _say_npc_away(gossip: GossipAsyncStub, *, is_away: bool) -> bool | None:
    """Other nodes then do not rely on the pods that npc has published. The taint says so, too, but
    needs the API server. None: gossip has not taken it."""
    topic, key = replication.PODS_TOPIC, replication.NPC_AWAY
    with contextlib.suppress(DomainError):
        await (
            replication.publish(gossip, topic, b"", key)
            if is_away
            else replication.withdraw(gossip, topic, key)
        )
        return is_away
    return None


def _encoded(told: problems.Published) -> bytes:
    return json.dumps(asdict(told), ensure_ascii=False, separators=(",", ":")).encode()
