"""The questions to a node, without I/O: requests, and how to read the answers."""

from __future__ import annotations

import datetime as dt
import functools
import math
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

from weave.gossip.v1 import gossip_pb2
from weave.ipam.v1 import ipam_pb2
from weave.npc.v1 import npc_pb2
from weave.router.v1 import router_pb2
from weave_client.record import Record, read_record
from weave_client.values import (
    Allocation,
    Cause,
    Decision,
    Drop,
    End,
    Flow,
    Flows,
    Path,
    Peer,
    Verdict,
)

V = TypeVar("V")


@dataclass(frozen=True, slots=True)
class Call(Generic[V]):
    """A question with one answer."""

    service: str
    method: str
    request: Any
    read: Callable[[Any], V]
    # An answer that takes much work gets at least this time.
    patience_s: float = 0


@dataclass(frozen=True, slots=True)
class Watch(Generic[V]):
    """A question with a stream of answers. `read` yields a value for each message that has one."""

    service: str
    method: str
    request: Any
    read: Callable[[Any], Iterator[V]]


def allocations() -> Call[tuple[Allocation, ...]]:
    """All allocations of the node."""

    def read(answer: ipam_pb2.ListResponse) -> tuple[Allocation, ...]:
        return tuple(map(_allocation, answer.allocations))

    return Call("ipam", "List", ipam_pb2.ListRequest(), read)


def peers() -> Call[tuple[Peer, ...]]:
    """All peers, sorted by name."""

    def read(answer: gossip_pb2.GetStatusResponse) -> tuple[Peer, ...]:
        return _sorted(_peer(each, is_self=each.name == answer.name) for each in answer.peers)

    return Call("gossip", "GetStatus", gossip_pb2.GetStatusRequest(), read)


def watch_peers() -> Watch[tuple[Peer, ...]]:
    """All peers, sorted by name, and again after each change."""
    known: dict[str, Peer] = {}
    shown: tuple[Peer, ...] = ()

    def read(message: gossip_pb2.WatchPeersResponse) -> Iterator[tuple[Peer, ...]]:
        nonlocal shown
        match message.WhichOneof("event"):
            case "snapshot_start":
                known.clear()
            case "peer":
                known[message.peer.name] = _peer(message.peer, is_self=message.peer.self)
            case "removed":
                known.pop(message.removed.name, None)
            # After a restart of the service, the snapshot may be the same as before.
            case "synced" if shown != (now := _sorted(known.values())):
                shown = now
                yield now

    return Watch("gossip", "WatchPeers", gossip_pb2.WatchPeersRequest(), read)


def paths() -> Call[tuple[Path, ...]]:
    """The paths to all other peers."""

    def read(answer: router_pb2.GetStatusResponse) -> tuple[Path, ...]:
        return tuple(map(read_path, answer.paths))

    return Call("router", "GetStatus", router_pb2.GetStatusRequest(), read)


def drops() -> Call[tuple[Drop, ...]]:
    """The latest blocked connections."""

    def read(answer: npc_pb2.ListDropsResponse) -> tuple[Drop, ...]:
        return tuple(map(_drop, answer.latest))

    return Call("npc", "ListDrops", npc_pb2.ListDropsRequest(), read)


def watch_drops() -> Watch[Drop]:
    """Blocked connections from now on."""

    def read(message: npc_pb2.WatchDropsResponse) -> Iterator[Drop]:
        yield _drop(message)

    return Watch("npc", "WatchDrops", npc_pb2.WatchDropsRequest(), read)


def flows(pod: str, *, only_blocked: bool, namespace: str = "") -> Call[Flows]:
    """Open connections, and the latest blocked ones."""
    request = npc_pb2.ListFlowsRequest(pod=pod, blocked=only_blocked, namespace=namespace)
    return Call("npc", "ListFlows", request, _flows)


def watch_flows(pod: str, *, only_blocked: bool, namespace: str = "") -> Watch[Flows]:
    """New and blocked connections from now on."""

    def read(message: npc_pb2.WatchFlowsResponse) -> Iterator[Flows]:
        yield _flows(message)

    request = npc_pb2.WatchFlowsRequest(pod=pod, blocked=only_blocked, namespace=namespace)
    return Watch("npc", "WatchFlows", request, read)


def record(last: dt.timedelta | None, namespace: str, *, explain: bool) -> Call[Record]:
    """Who has talked to whom. Raises ValueError for a time that is not positive."""
    if last is not None and last <= dt.timedelta():
        raise ValueError(f"the time must be positive, not {last}")
    last_s = min(math.ceil(last.total_seconds()), 0xFFFF_FFFF) if last else 0
    request = npc_pb2.ReadRecordRequest(last_s=last_s, namespace=namespace, explain=explain)
    return Call("npc", "ReadRecord", request, lambda answer: read_record(answer.record), 50)


def explain(source: str, destination: str, port: int | None, protocol: str) -> Call[Verdict]:
    """Whether policies allow a connection. Without a port it is about ICMP."""
    request = npc_pb2.ExplainRequest(source=source, destination=destination)
    if port is not None:
        request.protocol, request.port = protocol, port
    return Call("npc", "Explain", request, _verdict)


def _allocation(found: ipam_pb2.Allocation) -> Allocation:
    pod = found.workload
    return Allocation(
        addresses=tuple(each.partition("/")[0] for each in found.addresses),
        pod=f"{pod.namespace}/{pod.name}" if pod.namespace else "",
        container_id=found.key.container_id,
        interface=found.key.interface,
        network=found.key.network,
        since=_moment(found.since_unix_s),
    )


def _peer(
    found: gossip_pb2.Peer | gossip_pb2.GetStatusResponse.PeerLinks, *, is_self: bool
) -> Peer:
    return Peer(
        name=found.name,
        nickname=found.nickname,
        is_self=is_self,
        is_reachable=found.reachable,
        underlay_addresses=tuple(found.underlay_addresses),
    )


def read_path(found: router_pb2.GetStatusResponse.Path) -> Path:
    """The path in a message of a router."""
    return Path(
        peer=found.peer,
        kind=_word(router_pb2.PathKind, found.kind, "PATH_KIND_"),
        state=_word(router_pb2.PathState, found.state, "PATH_STATE_"),
        via=found.via,
        is_encrypted=found.encrypted,
        mtu=found.mtu,
        round_trip=dt.timedelta(seconds=found.rtt_s),
        loss_percent=found.loss_percent,
        fault=found.last_error,
        cause=_cause(found),
        transport=_word(router_pb2.Transport, found.transport, "TRANSPORT_"),
        underlay_address=found.underlay_address,
        udp_port=found.udp_port,
        not_encrypted_reason=found.not_encrypted_reason,
        is_trusted=found.trusted,
        not_trusted_reason=found.not_trusted_reason,
        is_across_nat=found.across_nat,
    )


def _cause(found: router_pb2.GetStatusResponse.Path) -> Cause:
    if not found.cause:
        return Cause.NONE
    word = _word(router_pb2.PathCause, found.cause, "PATH_CAUSE_")
    return Cause.__members__.get(word.upper(), Cause.OTHER)


def _drop(found: npc_pb2.WatchDropsResponse) -> Drop:
    return Drop(
        time=_moment(found.time_unix_s),
        direction=found.direction,
        connection=found.connection,
        reason=found.reason,
        nearest=found.nearest,
        is_staged=found.staged,
        domain=found.domain,
    )


def _flows(found: npc_pb2.ListFlowsResponse | npc_pb2.WatchFlowsResponse) -> Flows:
    return Flows(tuple(map(_flow, found.flows)), found.left_out)


def _flow(found: npc_pb2.Flow) -> Flow:
    return Flow(
        time=_moment(found.time_unix_s) if found.time_unix_s else None,
        state=_word(npc_pb2.FlowState, found.state, "FLOW_STATE_"),
        connections=found.connections,
        direction=found.direction,
        protocol=found.protocol,
        source=_end(found.source),
        destination=_end(found.destination),
        service=_end(found.service) if found.HasField("service") else None,
        reasons=tuple(found.reasons),
        bytes=found.bytes,
        is_allowed=found.verdict == "allowed" if found.verdict else None,
        lacks_rule=found.lacks_rule,
        is_late_answer=found.late_answer,
    )


def _end(found: npc_pb2.Flow.End) -> End:
    who = found.kind, found.namespace, found.object_name
    return End(found.name, found.address, found.port, found.domain, *who)


def _verdict(answer: npc_pb2.ExplainResponse) -> Verdict:
    decisions = (
        Decision(direction=e.name, is_allowed=e.allowed, reason=e.text, nearest=e.nearest)
        for e in answer.directions
    )
    notes = tuple(note.text for note in answer.notes)
    return Verdict(answer.allowed, answer.connection, tuple(decisions), notes)


def _sorted(found: Iterable[Peer]) -> tuple[Peer, ...]:
    return tuple(sorted(found, key=lambda peer: peer.name))


@functools.cache
def _word(enum: Any, value: int, prefix: str) -> str:
    """`vxlan` for PATH_KIND_VXLAN. A newer service may use values without a name here."""
    names = {number: name for name, number in enum.items()}
    return names[value].removeprefix(prefix).lower() if value in names else str(value)


def _moment(unix_s: float) -> dt.datetime:
    return dt.datetime.fromtimestamp(unix_s, dt.UTC)
