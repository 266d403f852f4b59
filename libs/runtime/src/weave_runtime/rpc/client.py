"""For callers of other services: channels, deadlines, and following a watch."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Mapping
from contextlib import aclosing
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Generic, Protocol, TypeVar

import grpc

from weave_model.errors import NotReady
from weave_runtime.observability import telemetry
from weave_runtime.rpc.status import error_of, reason_of
from weave_runtime.rpc.watch import Event, Removed, SnapshotStart, Synced, Upsert
from weave_runtime.tasks.backoff import FIRST_RETRY_S, LONGEST_RETRY_S, Backoff
from weave_runtime.tasks.retried import Retried

K = TypeVar("K")
V = TypeVar("V")
M = TypeVar("M")
M_co = TypeVar("M_co", covariant=True)

# The largest document has 1 MiB. A ring of 10,000 blocks and all attachments of a node are smaller.
MAX_MESSAGE_BYTES = 16 << 20
MESSAGE_LIMITS = (
    ("grpc.max_receive_message_length", MAX_MESSAGE_BYTES),
    ("grpc.max_send_message_length", MAX_MESSAGE_BYTES),
    # gRPC would measure the bandwidth of a local socket with two more frames per call.
    ("grpc.http2.bdp_probe", 0),
)
# On a machine without free CPU a service may be slow to accept a connection.
CONNECT_TIMEOUT_S = 5.0

_OPTIONS = (
    ("grpc.initial_reconnect_backoff_ms", int(FIRST_RETRY_S * 1000)),
    # How long one attempt to connect may take. It does not delay the next one.
    ("grpc.min_reconnect_backoff_ms", int(CONNECT_TIMEOUT_S * 1000)),
    ("grpc.max_reconnect_backoff_ms", int(LONGEST_RETRY_S * 1000)),
    ("grpc.enable_http_proxy", 0),
    *MESSAGE_LIMITS,
)

log = logging.getLogger(__name__)


def connect(socket_path: Path) -> grpc.aio.Channel:
    """Opens a channel that survives restarts of the service. The service may start later."""
    return grpc.aio.insecure_channel(
        f"unix://{socket_path.absolute()}",
        options=_OPTIONS,
        interceptors=telemetry.client_interceptors(),
    )


def time_left(
    context: grpc.aio.ServicerContext[Any, Any] | None, limit_s: float, *, margin_s: float = 0.0
) -> float:
    """The timeout for a call that is made to answer another one, at most `limit_s`.

    It is the time that the other call has left, without `margin_s` for the work after this call.
    Never negative.
    """
    left = context.time_remaining() if context else None
    return limit_s if left is None else max(0.0, min(limit_s, left - margin_s))


class Stream(Protocol[M_co]):
    """The result of a generated method with a stream of answers."""

    def __aiter__(self) -> AsyncIterator[M_co]: ...

    def cancel(self) -> Any: ...


class WatchRequest(Protocol):
    """The request of a watch."""

    resume_token: bytes


R = TypeVar("R", bound=WatchRequest)


@dataclass(frozen=True, slots=True)
class State(Generic[K, V]):
    """One consistent state of the producer, and the difference from the last one."""

    items: Mapping[K, V]
    changed: frozenset[K]
    removed: frozenset[K]


async def follow(
    name: str,
    call: Callable[[R], Stream[M]],
    request: R,
    decode: Callable[[M], Event[K, V] | None],
    *,
    sleep: Callable[[float], Awaitable[object]] = asyncio.sleep,
    on_link: Callable[[bool], None] = lambda _: None,
) -> AsyncGenerator[State[K, V]]:
    """Follows a watch, also when the producer restarts.

    `call` is a method of a stub. `request` gets the resume token before each call. The generator
    yields the first complete state, then one state per change. While the producer is down it yields
    nothing, so the last state stays valid. Errors of `decode` end it. Close it with
    `contextlib.aclosing` to end the RPC. `on_link` is told when the state has become current, and
    when the producer has gone.
    """
    items: Mapping[K, V] | None = None
    token = b""
    link = _Link(name, sleep)
    with link.following:
        while True:
            draft = dict(items or {})
            touched: set[K] = set()
            is_current = False
            request.resume_token = token
            async with aclosing(link.events(call(request), decode)) as events:
                async for event in events:
                    match event:
                        case SnapshotStart():
                            draft, touched = {}, set(items or ())
                        case Upsert(key, item):
                            draft[key] = item
                            touched.add(key)
                        case Removed(key):
                            draft.pop(key, None)
                            touched.add(key)
                        case Synced(token):
                            state, touched = _compared(draft, items or {}, touched), set()
                            if items is None or state.changed or state.removed:
                                items = state.items
                                yield state
                            if not is_current:
                                on_link(is_current := True)
            if is_current:
                on_link(False)
            await link.pause()


def _compared(items: dict[K, V], before: Mapping[K, V], touched: set[K]) -> State[K, V]:
    changed = (k for k in touched if k in items and (k not in before or before[k] != items[k]))
    removed = (key for key in touched if key in before and key not in items)
    return State(items.copy(), frozenset(changed), frozenset(removed))


class _Link:
    """The connection to a producer. Logs each outage once and waits longer during a long one."""

    def __init__(self, name: str, sleep: Callable[[float], Awaitable[object]]) -> None:
        self._name = name
        self._sleep = sleep
        self._backoff = Backoff()
        self._is_lost = False
        self.following = Retried(f"follow {name}")

    async def events(
        self, stream: Stream[M], decode: Callable[[M], Event[K, V] | None]
    ) -> AsyncGenerator[Event[K, V]]:
        reason = "the producer ended the stream"
        try:
            async for message in stream:
                event = decode(message)
                if isinstance(event, Synced):
                    if self._is_lost:
                        log.info("watch resumed", extra={"watch": self._name})
                    self._is_lost = False
                    self._backoff.reset()
                    self.following.succeeded()
                if event is not None:
                    yield event
        except grpc.aio.AioRpcError as error:
            reason = reason_of(error)
            # The status shows by itself that a producer starts or is down.
            if not isinstance(error_of(error), NotReady):
                self.following.failed(reason)
        finally:
            stream.cancel()
        if not self._is_lost:
            log.warning("watch lost", extra={"watch": self._name, "reason": reason})
        self._is_lost = True

    async def pause(self) -> None:
        await self._sleep(self._backoff.next_s())
