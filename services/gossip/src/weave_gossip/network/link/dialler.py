"""Dials a target and runs the handshake. If a name has several addresses, it tries one by one."""

from __future__ import annotations

import asyncio
import ipaddress
import random
import socket
from collections.abc import Sequence
from dataclasses import dataclass, replace

from weave_gossip.core.messages import PERMANENT_REFUSALS, Refusal, RefusalCode
from weave_gossip.network.errors import LinkError
from weave_gossip.network.link.framing import PlainStream, network_refusal
from weave_gossip.network.link.handshake import STEP_S, Agreed, Side, set_up
from weave_gossip.network.link.listener import tune
from weave_model.target import Target, format_endpoint
from weave_runtime.network.reasons import words_of

# The core waits 30 s for the result of a Dial.
DIAL_S = 25.0
# Far more than a round trip in a private network, and less than a peer waits for the greeting.
_SECOND_TRY_S = 0.5
# If a name has more addresses (a headless Service), a random few are enough to join the mesh.
MAX_ADDRESSES = 8
# After these refusals another address of the same name may work: the last one led to this peer
# itself, or to a peer that already has a link.
_TRY_NEXT = frozenset({RefusalCode.UNSPECIFIED, RefusalCode.SELF, RefusalCode.DUPLICATE})


@dataclass(frozen=True, slots=True)
class Dialled:
    """A new link, and the address that was dialled."""

    agreed: Agreed
    plain: PlainStream
    endpoint: str


async def dial(target: Target, side: Side, epoch: int, external: Sequence[str] = ()) -> Dialled:
    """Returns a link, or raises LinkError within DIAL_S. Then nothing is left open.

    `external`: other addresses of the same node, for the case that the target takes no connection.
    """
    try:
        async with asyncio.timeout(DIAL_S):
            if external:
                return await _dial_behind_nat(target, external, side, epoch)
            return await _dial_any(
                await _resolve(target), side, epoch, is_name=not target.is_address
            )
    except TimeoutError as error:
        raise LinkError(Refusal(RefusalCode.TIMEOUT, f"no link within {DIAL_S:g} s")) from error


async def _dial_any(
    addresses: list[tuple[str, int]], side: Side, epoch: int, *, is_name: bool
) -> Dialled:
    failures: list[LinkError] = []
    for host, port in addresses:
        try:
            return await _link(await reach(host, port), host, port, side, epoch)
        except LinkError as error:
            failures.append(error)
            if error.refusal.code not in _TRY_NEXT:
                break
    if is_name and len(failures) > 1:
        # It is normal that a name also resolves to this peer itself.
        failures = [
            error for error in failures if error.refusal.code is not RefusalCode.SELF
        ] or failures
    raise failures[-1]


async def _dial_behind_nat(
    target: Target, external: Sequence[str], side: Side, epoch: int
) -> Dialled:
    port = target.port
    try:
        plain = await reach(target.host, port)
    except LinkError as error:
        refusal = error.refusal
    else:
        return await _link(plain, target.host, port, side, epoch)
    for host in external:
        try:
            plain, reached = await _reach_external(target, host)
            return await _link(plain, reached, port, side, epoch)
        except LinkError as error:
            reason = f"{refusal.reason}; ExternalIP {format_endpoint(host, port)}: {error}"
            # A wrong ExternalIP must not make the core give up the internal address.
            is_final = error.refusal.code in PERMANENT_REFUSALS
            refusal = replace(refusal if is_final else error.refusal, reason=reason)
    raise LinkError(refusal)


async def _reach_external(target: Target, host: str) -> tuple[PlainStream, str]:
    """Connects to `host`, but takes the target if it answers now: the peer has just started."""
    external = await reach(host, target.port)
    try:
        async with asyncio.timeout(_SECOND_TRY_S):
            internal = await reach(target.host, target.port)
    except LinkError, TimeoutError:
        return external, host
    except BaseException:
        external.abort()
        raise
    external.abort()
    return internal, target.host


async def _link(plain: PlainStream, host: str, port: int, side: Side, epoch: int) -> Dialled:
    try:
        agreed = await set_up(plain, side, outbound=True, epoch=epoch)
    except BaseException:
        plain.abort()
        raise
    return Dialled(agreed, plain, format_endpoint(host, port))


async def reach(host: str, port: int) -> PlainStream:
    """Connects to an address. Raises LinkError."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    connection = socket.socket(family, socket.SOCK_STREAM)
    connection.setblocking(False)
    try:
        tune(connection)
        async with asyncio.timeout(STEP_S):
            await asyncio.get_running_loop().sock_connect(connection, (host, port))
        reader, writer = await asyncio.open_connection(sock=connection)
    except TimeoutError as error:
        connection.close()
        reason = f"no connection within {STEP_S:g} s"
        raise LinkError(Refusal(RefusalCode.TIMEOUT, reason)) from error
    except OSError as error:
        connection.close()
        raise LinkError(network_refusal(error)) from error
    except BaseException:
        connection.close()
        raise
    return PlainStream(reader, writer)


async def _resolve(target: Target) -> list[tuple[str, int]]:
    """The addresses of the target. Raises LinkError if a name cannot be resolved."""
    if target.is_address:
        return [(str(ipaddress.ip_address(target.host)), target.port)]
    try:
        found = await asyncio.get_running_loop().getaddrinfo(
            target.host, target.port, type=socket.SOCK_STREAM
        )
    except OSError as error:
        reason = f"{target.host} cannot be resolved: {words_of(error)}"
        raise LinkError(Refusal(RefusalCode.UNSPECIFIED, reason)) from error
    addresses = list(dict.fromkeys((str(entry[4][0]), int(entry[4][1])) for entry in found))
    # Spreads the first contacts of many peers over a headless service.
    random.SystemRandom().shuffle(addresses)
    return addresses[:MAX_ADDRESSES]
