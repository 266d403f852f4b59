"""Questions of other nodes that wait for an answer.

The nodes take turns. So a node that asks too often delays only its own questions.
"""

from __future__ import annotations

import asyncio
from collections import deque

from weave.gossip.v1 import gossip_pb2

# Beyond these limits the oldest questions are lost.
MAX_PER_NODE = 8
MAX_NODES = 256


class WaitingQuestions:
    """One queue for each node."""

    def __init__(self) -> None:
        # The node whose turn is next comes first.
        self._by_node: dict[str, deque[gossip_pb2.ReceiveResponse]] = {}
        self._has_any = asyncio.Event()

    def add(self, question: gossip_pb2.ReceiveResponse) -> None:
        """Takes a question."""
        waiting = self._by_node.setdefault(question.source, deque(maxlen=MAX_PER_NODE))
        waiting.append(question)
        if len(self._by_node) > MAX_NODES:
            del self._by_node[next(iter(self._by_node))]
        self._has_any.set()

    async def take(self) -> gossip_pb2.ReceiveResponse:
        """Waits for a question, and returns the oldest one of the node whose turn it is."""
        await self._has_any.wait()
        node = next(iter(self._by_node))
        waiting = self._by_node.pop(node)
        question = waiting.popleft()
        if waiting:
            self._by_node[node] = waiting
        elif not self._by_node:
            self._has_any.clear()
        return question
