"""Tells the blocked connections that need a rule from those that no rule would have helped."""

from __future__ import annotations

from dataclasses import replace

from weave_cli.policies.record import words
from weave_cli.policies.record.facts import Facts
from weave_cli.policies.record.joining import OUTSIDE, UNKNOWN, Joined, Link
from weave_client import Party

ALLOWED_NOW = "allowed now: a pod was starting or ending, or a policy or a label has changed"
NO_POD = "no pod was known at the other end: it may just have started or ended"
LATE_ANSWER = "probably a late answer: conntrack had forgotten the question, and no rule can help"
# Linux gives clients this port or a higher one.
_FIRST_CLIENT_PORT = 32768


def excused(joined: Joined, facts: Facts) -> Joined:
    """Fills `Link.excuse`. Without facts, it knows only the Services that have led to a pod."""
    # Other address translation than kube-proxy's can lead to servers outside.
    inside = (link for link in joined.links if link.destination.kind != OUTSIDE)
    services = {address: address for link in inside for address in link.via}
    services |= service_names(facts)
    passed = (e for e in joined.links if e.protocol == "UDP" and (e.connections or e.unanswered))
    asked = {(e.source, e.destination) for e in passed if e.port < _FIRST_CLIENT_PORT}
    links = [
        replace(link, excuse=_excuse(link, services, asked)) if link.blocked else link
        for link in joined.links
    ]
    return replace(joined, links=links)


def service_names(facts: Facts) -> dict[str, str]:
    """`shop/db` for each cluster IP."""
    return {a: f"{each.namespace}/{each.name}" for each in facts.services for a in each.addresses}


def not_translated(service: str, protocol: str, port: int) -> str:
    """Policies see the address of a Service only if kube-proxy has found no pod for it."""
    if not port:
        return f"Service {service} answers only on its ports"
    return f"Service {service} had no ready pod, or no port {words.port(protocol, port)}"


def _excuse(link: Link, services: dict[str, str], asked: set[tuple[Party, Party]]) -> str:
    if link.destination.kind == OUTSIDE and link.destination.address in services:
        return not_translated(services[link.destination.address], link.protocol, link.port)
    if UNKNOWN in (link.source.kind, link.destination.kind) and link.namespaces:
        return NO_POD
    if link.is_allowed and not link.denials:
        return ALLOWED_NOW
    is_to_client = link.protocol == "UDP" and link.port >= _FIRST_CLIENT_PORT
    is_late = is_to_client and not link.connections and (link.destination, link.source) in asked
    return LATE_ANSWER if is_late else ""
