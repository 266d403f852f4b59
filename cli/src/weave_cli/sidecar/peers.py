"""Tells other nodes what only this one knows: its problems, and answers of `weave why`."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import sys
from pathlib import Path
from typing import TYPE_CHECKING

from weave_cli.diagnosis.why import passing
from weave_cli.sources.answers import ask
from weave_cli.web import problems
from weave_client import AsyncNode, Node, NotAnswering
from weave_model.errors import DomainError
from weave_model.version import VERSION
from weave_runtime.rpc import replication
from weave_runtime.tasks.pulse import pulse

if TYPE_CHECKING:
    from weave.gossip.v1.gossip_pb2_grpc import GossipAsyncStub

PERIOD_S = 10.0
# A text may count something, and each new document goes to all nodes.
_REWORD_S = 60.0
# Longer than a restart of npc takes.
_AWAY_LOOKS = 3
_PAUSE_S = 1.0
_MAX_ANSWER_BYTES = 10_000
_MAX_QUESTION_BYTES = 1000

log = logging.getLogger(__name__)


async def serve(run_dir: Path) -> None:
    """Runs until cancelled. It needs the sockets of all services."""
    async with AsyncNode(run_dir) as node, asyncio.TaskGroup() as tasks:
        while True:
            with contextlib.suppress(NotAnswering):
                gossip = node.gossip
                break
            await asyncio.sleep(_PAUSE_S)
        tasks.create_task(_publish(gossip, run_dir))
        answering: asyncio.Task[None] | None = None
        messages = replication.messages(gossip, passing.TOPIC_QUESTIONS)
        async with contextlib.aclosing(messages):
            async for message in messages:
                try:
                    payload = message.payload[:_MAX_QUESTION_BYTES]
                    question = passing.decode(payload, passing.Question)
                except ValueError:
                    continue
                if answering and not answering.done():
                    busy = passing.Answer(question.id, 2, "it answers another question: try again")
                    await _send(gossip, message.source, busy)
                else:
                    answering = tasks.create_task(
                        _answer(gossip, run_dir, message.source, question)
                    )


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
            await document.publish(passing.encode(told))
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


async def _answer(
    gossip: GossipAsyncStub, run_dir: Path, peer: str, question: passing.Question
) -> None:
    words = question.source, question.destination, question.port
    log.info("peer %s asked why %r", peer, words)
    await _send(gossip, peer, passing.Answer(question.id))
    try:
        status, text = await _why(run_dir, *words)
    except (OSError, ValueError) as error:
        status, text = 2, str(error) or f"no answer in {passing.LIMIT_S:g} s"
    await _send(gossip, peer, passing.Answer(question.id, status, text))


async def _why(run_dir: Path, *words: str) -> tuple[int, str]:
    """A process of its own gives its memory back."""
    command = "-m", "weave_cli", f"--run-dir={run_dir}", "why", "--here", "--", *words
    process = await asyncio.create_subprocess_exec(
        sys.executable, *command, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.PIPE
    )
    try:
        async with asyncio.timeout(passing.LIMIT_S):
            out, err = await process.communicate()
    finally:
        with contextlib.suppress(ProcessLookupError):
            process.kill()
        status = await process.wait()
    text = (out or err)[-_MAX_ANSWER_BYTES:].decode(errors="replace")
    return status if out else 2, text.strip().removeprefix("ERROR: ")


async def _send(gossip: GossipAsyncStub, peer: str, answer: passing.Answer) -> None:
    # The peer reports a missing answer.
    with contextlib.suppress(DomainError):
        await replication.send(gossip, peer, passing.TOPIC_ANSWERS, passing.encode(answer))
