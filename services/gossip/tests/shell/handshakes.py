"""Handshakes between two peers, and their outcomes."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

from weave_gossip.core.messages import RefusalCode
from weave_gossip.network.errors import LinkError
from weave_gossip.network.link.framing import PlainStream
from weave_gossip.network.link.handshake import Agreed, set_up

MakeStreams = Callable[..., Any]


MakeSide = Callable[..., Any]


async def meet(
    streams: tuple[PlainStream, PlainStream], dialler: Any, listener: Any, epoch: int = 5
) -> list[Agreed | BaseException]:
    here, there = streams
    outcomes = await asyncio.gather(
        set_up(here, dialler, outbound=True, epoch=epoch),
        set_up(there, listener, outbound=False),
        return_exceptions=True,
    )
    return list(outcomes)


def refusals(outcomes: list[Agreed | BaseException]) -> list[tuple[RefusalCode, str, bool]]:
    errors = [outcome for outcome in outcomes if isinstance(outcome, LinkError)]
    return [(each.refusal.code, each.refusal.reason, each.told_by_peer) for each in errors]
