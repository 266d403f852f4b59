"""Metrics for Prometheus, with Weave Net's names where it had one. Import this
module only for a scrape."""

from __future__ import annotations

import time
from collections.abc import Iterable
from itertools import product
from typing import TYPE_CHECKING

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily
from prometheus_client.metrics_core import Metric
from prometheus_client.registry import Collector

from weave_kubernetes.freshness import Cause
from weave_npc.core.enforcement.compiler import counter_name
from weave_npc.core.names.lookups import Limit
from weave_npc.service.assembly import PolicyNode
from weave_policy.facts import Protocol
from weave_policy.policy import Direction

if TYPE_CHECKING:
    from weave_npc.domain_names.enforcer import DomainNames


class PolicyCollector(Collector):
    """Reads the service at each scrape and stores nothing. No label has an address or a port."""

    def __init__(self, node: PolicyNode) -> None:
        self._node = node

    def collect(self) -> Iterable[Metric]:
        """The families of metrics."""
        node = self._node
        blocked = CounterMetricFamily(
            "weavenpc_blocked_connections",
            "Connections that policies blocked. A repeated first packet does not count again.",
            labels=["protocol", "direction"],
        )
        for direction, protocol in product(Direction, (*Protocol, None)):
            count = node.drops.blocked.counts[direction, protocol]
            blocked.add_metric([(protocol or "ICMP").lower(), direction], count)
        yield blocked
        between = CounterMetricFamily(
            "weavenpc_namespaces_blocked_connections",
            "Blocked connections by the namespaces of both ends: at most 100 pairs, then (other).",
            labels=["source", "destination"],
        )
        for pair, count in node.drops.blocked.between.counts.items():
            between.add_metric(pair, count)
        yield between
        allowed = CounterMetricFamily(
            "weavenpc_allowed_connections",
            "Connections that a policy allowed on this node.",
            labels=["policy"],
        )
        for ref in node.enforcement.world.policies:
            packets = node.writer.counters.get(counter_name(ref))
            if packets is not None:
                allowed.add_metric([str(ref)], packets)
        yield allowed
        staged = CounterMetricFamily(
            "weavenpc_staged_blocked_connections",
            "Connections that a staged policy would block; a repeated one counts once a minute.",
            labels=["policy"],
        )
        for ref in node.cluster.policies.staged:
            staged.add_metric([str(ref)], node.drops.staged_counts[ref])
        yield staged
        stale = GaugeMetricFamily(
            "weavenpc_policies_stale_seconds",
            "For how long npc has not been able to follow the API server; 0 while it can.",
            labels=["reason"],
        )
        lapse = node.cluster.lapse()
        for cause in Cause:
            seconds = time.time() - lapse.since_unix_s if lapse and lapse.cause is cause else 0
            stale.add_metric([cause], seconds)
        yield stale
        yield _gauge("weavenpc_ready", "1 while policies apply to new pods.", not node.not_ready())
        yield _gauge(
            "weavenpc_policies", "Policies of the cluster.", len(node.enforcement.world.policies)
        )
        yield _gauge(
            "weavenpc_policies_with_problems",
            "Policies with problems, which `weave status` describes.",
            len(node.cluster.policies.problems),
        )
        if node.pods.source[0] == "mesh":
            yield _gauge(
                "weavenpc_foreign_pod_addresses",
                "Addresses that other nodes publish for their pods and do not own; ignored.",
                sum(map(len, node.pods.directory.documents.foreign.values())),
            )
        yield _counter(
            "weavenpc_transactions", "Changes of the table.", node.writer.transactions.count
        )
        yield _counter(
            "weavenpc_transaction_seconds",
            "Time spent on changes of the table.",
            node.writer.transactions.seconds,
        )
        yield _counter(
            "weavenpc_drift_repaired",
            "How often the table differed from the policies.",
            node.writer.keeper.repairs,
        )
        yield _counter(
            "weavenpc_enforcement_gaps",
            "How often another program removed or changed the policies of this node's pods.",
            node.gaps.count,
        )
        yield _counter(
            "weavenpc_enforcement_gap_seconds",
            "The time until npc had restored them.",
            node.gaps.seconds,
        )
        yield _counter(
            "weavenpc_cut_connections",
            "Running connections that a change of policies ended.",
            node.cutter.cut,
        )
        yield _counter(
            "weavenpc_resets",
            "TCP resets for connections that conntrack has forgotten, and that may not go on.",
            node.drops.resets,
        )
        if node.names is not None and node.names.is_active:
            yield from _of_names(node.names)


def _of_names(names: DomainNames) -> Iterable[Metric]:
    over = CounterMetricFamily(
        "weavenpc_names_over_limit",
        "Addresses of domain names that a limit closed early, and answers that passed unread.",
        labels=["limit"],
    )
    for limit in Limit:
        over.add_metric([limit], names.over_limits[limit])
    yield over
    yield _gauge(
        "weavenpc_names_addresses", "Addresses that are open for domain names.", names.open_now()[1]
    )
    yield _counter("weavenpc_names_answers", "DNS answers that npc read.", names.reader.answers)
    yield _counter(
        "weavenpc_names_late_answers",
        "DNS answers that reached their pod before their addresses were open.",
        names.listener.late if names.listener else 0,
    )
    yield _counter(
        "weavenpc_names_refused_addresses",
        "Addresses of allowed names that stayed closed: those of pods and nodes, and local ones.",
        names.reader.refused,
    )


def _gauge(name: str, text: str, value: float) -> Metric:
    return GaugeMetricFamily(name, text, value=float(value))


def _counter(name: str, text: str, value: float) -> Metric:
    return CounterMetricFamily(name, text, value=float(value))
