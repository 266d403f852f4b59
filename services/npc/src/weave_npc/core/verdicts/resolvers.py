"""Whether policies let a pod ask the trusted resolvers. A rule with names does not allow that."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from itertools import islice
from typing import NamedTuple

from weave_model.prefix import Prefix, format_address
from weave_npc.core.cluster.world import World
from weave_npc.core.verdicts.by_name import Note
from weave_npc.core.verdicts.explain import judgement_text
from weave_npc.core.verdicts.verdict import Flow, decide
from weave_policy.facts import Labels, Pod, Protocol
from weave_policy.policy import Direction

DNS_PORT = 53
# Such an address is that of a cache on the node, if the node has one.
_LINK_LOCAL = Prefix.parse("169.254.0.0/16")
# The label of the cluster's DNS pods, also with CoreDNS.
_DNS_LABEL = ("k8s-app", "kube-dns")
_MAX_CANDIDATES = 500
_ADVICE = "Accept UDP and TCP 53 to it, before the rule that denies"


class Service(NamedTuple):
    """`dns_port` is the port of its pods behind UDP 53, as a number or a name."""

    namespace: str
    name: str
    selector: Labels
    dns_port: int | str = DNS_PORT

    def __str__(self) -> str:
        return f"the Service {self.namespace}/{self.name}"


def trust_notes(
    pod: Pod, own: Collection[Prefix], caches: Iterable[Prefix], trusted: Collection[Prefix]
) -> Iterator[Note]:
    """Names the untrusted ones among the pod's `own` resolvers, or else among the `caches` of its
    node. The kubelet may have given these to the pod."""
    others = [format_address(a.family, a.address) for a in own or caches if a not in trusted]
    if others:
        asks = "asks" if own else "may ask the DNS cache of its node,"
        text = f"{pod.key} {asks} {' and '.join(others)}, whose answers open no name"
        advice = f"If you trust it, add {','.join(others)} to networkPolicy.nameServers"
        yield Note(text, advice, stops=len(others) == len(own))


def resolver_notes(
    world: World, pod: Pod, resolvers: Iterable[Prefix], services: Mapping[Prefix, Service] | None
) -> Iterator[Note]:
    """Nothing if the pod may ask one of them. `services` by their addresses; None: unknown."""
    node, sources = world.nodes.get(pod.node), {each.family: each for each in pod.addresses}
    denied, unknown, has_one = dict[str, str](), list[str](), False
    for address in (each for each in resolvers if each.family in sources):
        # A cache on the node can have the address of the Service.
        is_here = node is not None and node.has(address)
        is_doubtful = not is_here and _LINK_LOCAL.contains(address)
        service = None if is_here else (services or {}).get(address)
        title = str(service or format_address(address.family, address.address))
        flows = [Flow(sources[address.family], address, Protocol.UDP, DNS_PORT)]
        if service:
            flows = list(_behind(world, flows[0].source, service))
        refusals = [_refusal(world, flow) for flow in flows]
        if not flows or (services is None and not is_here and not is_doubtful):
            unknown.append(title)
        elif not all(refusals):
            has_one = True
        elif not is_doubtful:
            denied.setdefault(title, refusals[0])
    if has_one:
        return
    for title, refusal in denied.items():
        text = f"{pod.key} may not ask the trusted resolver at {title}: {refusal}"
        yield Note(text, _ADVICE, stops=not unknown)
    for title in dict.fromkeys(unknown):
        cause = "Services cannot be read" if services is None else "no pod is known behind it"
        yield Note(f"it was not checked whether {pod.key} may ask {title}: {cause}")


def likely_resolvers(world: World, asker: Pod) -> list[Prefix]:
    """The addresses of the cluster's DNS pods. If none is known, any other pod may be one."""
    labelled = [pod for pod in world.pods.values() if _DNS_LABEL in pod.labels.items()]
    others = (pod for pod in world.pods.values() if pod.key != asker.key)
    return [each for pod in labelled or islice(others, _MAX_CANDIDATES) for each in pod.addresses]


def dns_refusal(world: World, source: Prefix, resolvers: Iterable[Prefix]) -> str:
    """Why the egress rules of a pod let it ask none of these. Empty: it may ask one."""
    refusal = ""
    for address in (each for each in resolvers if each.family is source.family):
        judgements = decide(world, Flow(source, address, Protocol.UDP, DNS_PORT)).judgements
        denials = [j for j in judgements if j.direction is Direction.EGRESS and not j.allowed]
        if not denials:
            return ""
        refusal = refusal or judgement_text(denials[0])
    return refusal


def _behind(world: World, source: Prefix, service: Service) -> Iterator[Flow]:
    """A query for each pod of a Service. Policies see the address after the translation."""
    for pod in world.pods.values() if service.selector else ():
        if pod.key.namespace != service.namespace or service.selector.items() - pod.labels.items():
            continue
        named = (each.number for each in pod.ports if each.name == service.dns_port)
        port = service.dns_port if isinstance(service.dns_port, int) else next(named, 0)
        addresses = (each for each in pod.addresses if port and each.family is source.family)
        yield from (Flow(source, each, Protocol.UDP, port) for each in addresses)


def _refusal(world: World, flow: Flow) -> str:
    return next((judgement_text(j) for j in decide(world, flow).judgements if not j.allowed), "")
