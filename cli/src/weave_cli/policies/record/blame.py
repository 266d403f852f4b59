"""Tells the blocked connections that need a rule from those that no rule would have helped."""

from __future__ import annotations

from dataclasses import replace

from weave_cli.policies.record import words
from weave_cli.policies.record.facts import Facts
from weave_cli.policies.record.joining import OUTSIDE, UNKNOWN, Joined, Link

ALLOWED_NOW = "allowed now: a pod was starting or ending, or a policy or a label has changed"
NO_POD = "no pod was known at the other end: it may just have started or ended"


def excused(joined: Joined, facts: Facts) -> Joined:
    """Fills `Link.excuse`. Without facts, it knows only the Services that have led to a pod."""
    # Other address translation than kube-proxy's can lead to servers outside.
    inside = (link for link in joined.links if link.destination.kind != OUTSIDE)
    services = {address: address for link in inside for address in link.via}
    services |= service_names(facts)
    links = [replace(e, excuse=_excuse(e, services)) if e.blocked else e for e in joined.links]
    return replace(joined, links=links)


def service_names(facts: Facts) -> dict[str, str]:
    """`shop/db` for each cluster IP."""
    return {a: f"{each.namespace}/{each.name}" for each in facts.services for a in each.addresses}


def not_translated(service: str, protocol: str, port: int) -> str:
    """Policies see the address of a Service only if kube-proxy has found no pod for it."""
    if not port:
        return f"Service {service} answers only on its ports"
    return f"Service {service} had no ready pod, or no port {words.port(protocol, port)}"


def _excuse(link: Link, services: dict[str, str]) -> str:
    if link.destination.kind == OUTSIDE and link.destination.address in services:
        return not_translated(services[link.destination.address], link.protocol, link.port)
    if UNKNOWN in (link.source.kind, link.destination.kind) and link.namespaces:
        return NO_POD
    return ALLOWED_NOW if link.is_allowed and not link.denials else ""
