"""Answers Explain for a domain name. A question makes npc resolve nothing."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator, Mapping

import msgspec

from weave.npc.v1 import npc_pb2 as pb
from weave_kubernetes.api import ApiAway, ApiClient, ApiRefused
from weave_model.domain import as_domain
from weave_model.errors import Absent
from weave_model.prefix import Prefix
from weave_npc.cluster.objects import Metadata, ObjectCodec, hosts
from weave_npc.cluster.service_names import SERVICES
from weave_npc.core.verdicts.by_name import Judged, Note, judge_name, lookup_notes
from weave_npc.core.verdicts.explain import flow_text
from weave_npc.core.verdicts.resolvers import (
    DNS_PORT,
    Service,
    dns_refusal,
    likely_resolvers,
    resolver_notes,
    trust_notes,
)
from weave_npc.core.verdicts.verdict import Flow, decide
from weave_npc.domain_names import pod_resolvers
from weave_npc.domain_names.closed_notes import closed_notes
from weave_npc.service import codec, connection_ends
from weave_npc.service.assembly import PolicyNode
from weave_runtime.rpc.messages import write_address

# The caller waits five seconds.
_LIST_S = 2.0


class _Port(msgspec.Struct, rename="camel"):
    port: int
    protocol: str = "TCP"
    target_port: int | str = 0


class _Spec(msgspec.Struct):
    addresses: list[str] | None = msgspec.field(name="clusterIPs", default=None)
    selector: dict[str, str] | None = None
    ports: list[_Port] | None = None


class _Service(msgspec.Struct):
    metadata: Metadata
    spec: _Spec = msgspec.field(default_factory=_Spec)


async def explain_domain(node: PolicyNode, request: pb.ExplainRequest) -> pb.ExplainResponse:
    """Raises Invalid and Absent."""
    world, name = node.enforcement.world, as_domain(request.destination)
    # First, because the cluster changes in the meantime.
    services, own = None, list[Prefix]()
    if world.naming:
        first = connection_ends.addresses_of(world, request.source).values()
        services, own = await asyncio.gather(_services(node.api), _own_resolvers(node, first))
    sources = connection_ends.addresses_of(world, request.source)
    if not sources:
        raise Absent(f"node {request.source} has no address")
    traffic = connection_ends.read_traffic(request.protocol, request.port)
    flow, is_known, _ = judged = judge_name(world, sources, name, *traffic)
    answers = connection_ends.answers(world, flow)
    return pb.ExplainResponse(
        allowed=all(answer.allowed for answer in answers),
        connection=flow_text(world, flow, "" if is_known else f"{name} (outside the cluster)"),
        directions=map(codec.direction_message, answers),
        source_address=write_address(flow.source),
        destination_address=write_address(flow.destination) if is_known else "",
        domain=name,
        notes=_messages(_notes(node, name, judged, services, own)),
    )


async def address_notes(node: PolicyNode, flow: Flow) -> list[pb.ExplainResponse.Note]:
    """Why no domain name opens the destination of a denied connection."""
    world, names = node.enforcement.world, node.names
    asker, pods = world.lookups.asker(flow.source), world.pods_at(flow.source)
    if names is None or not (asker and asker.lists and pods):
        return []
    notes = list(closed_notes(world.lookups, names.keeper.in_use, flow.source, flow.destination))
    if not notes and not world.is_inside(flow.destination):
        own, trusted = await _own_resolvers(node, [flow.source]), names.servers.addresses
        found = trust_notes(pods[0], own, pod_resolvers.caches(), trusted)
        # The address may belong to no name at all.
        notes += (each._replace(stops=False) for each in found)
    return _messages(notes)


async def dns_notes(node: PolicyNode, flow: Flow) -> list[pb.ExplainResponse.Note]:
    """Warns if a pod may open a connection, but cannot look up the name of its destination."""
    world = node.enforcement.world
    pod = next(iter(world.pods_at(flow.source)), None)
    if pod is None or not (
        refusal := dns_refusal(world, flow.source, likely_resolvers(world, pod))
    ):
        return []
    # The pod may have resolvers of its own, or ask a cache on its node.
    own = await _own_resolvers(node, [flow.source])
    caches = [] if own else [e for e in pod_resolvers.caches() if e.family is flow.source.family]
    if (own or caches) and not dns_refusal(world, flow.source, own or caches):
        return []
    text = f"{pod.key} may ask no resolver, so it cannot look up names: {refusal}"
    cached = "".join(f", and to the node's cache at {write_address(each)}" for each in caches)
    return _messages([Note(text, f"Allow UDP and TCP 53 to the DNS pods of the cluster{cached}")])


def _messages(notes: Iterable[Note]) -> list[pb.ExplainResponse.Note]:
    return [pb.ExplainResponse.Note(text=n.text, advice=n.advice, stops=n.stops) for n in notes]


async def _own_resolvers(node: PolicyNode, addresses: Iterable[Prefix]) -> list[Prefix]:
    pod = next((pod for each in addresses for pod in node.enforcement.world.pods_at(each)), None)
    return await pod_resolvers.own_resolvers(node.api, pod.key) if pod else []


def _notes(
    node: PolicyNode,
    name: str,
    judged: Judged,
    services: Mapping[Prefix, Service] | None,
    own_resolvers: list[Prefix],
) -> Iterator[Note]:
    world, flow, names = node.enforcement.world, judged.flow, node.names
    yield from judged.notes
    if judged.is_known and (service := (services or {}).get(flow.destination)):
        text = f"{name} is {service}, and policies judge the pods behind it instead"
        yield Note(text, "Allow these pods: a name does not open a Service")
    if not (pods := world.pods_at(flow.source)):
        return
    is_local = flow.source in node.enforcement.local_pods()
    yield from lookup_notes(world, pods[0], name, is_local=is_local)
    if names is None or not any(each.domain for each in decide(world, flow).judgements):
        return
    resolvers = names.servers.addresses
    if is_local:
        is_deaf = names.listener is None or not resolvers
        yield from (Note(each, stops=is_deaf and not judged.is_known) for each in names.problems)
        if not judged.is_known:
            yield from (Note(f"lately on this node, {each}") for each in names.warnings())
    has_answer = bool(world.lookups.answers_of(flow.source, name))
    caches = pod_resolvers.caches() if is_local and not has_answer else []
    yield from trust_notes(pods[0], own_resolvers, caches, resolvers)
    asked = [each for each in resolvers if each in own_resolvers or not own_resolvers]
    yield from resolver_notes(world, pods[0], asked, services)


async def _services(api: ApiClient) -> dict[Prefix, Service] | None:
    """All Services by their cluster IPs. None: the API server does not tell."""
    try:
        async with asyncio.timeout(_LIST_S):
            page = ObjectCodec(_Service, _addressed).page
            found, _ = await api.pages(SERVICES, page, may_be_stale=True)
    except TimeoutError, ApiAway, ApiRefused:
        return None
    return {address: service for addresses, service in found for address in addresses}


def _addressed(raw: _Service) -> tuple[tuple[Prefix, ...], Service]:
    spec, metadata = raw.spec, raw.metadata
    ports = (p.target_port for p in spec.ports or () if (p.protocol, p.port) == ("UDP", DNS_PORT))
    dns_port = next(ports, 0) or DNS_PORT
    service = Service(metadata.namespace, metadata.name, spec.selector or {}, dns_port)
    return tuple(hosts(spec.addresses or ())), service
