"""Metrics for Prometheus.

The core keeps these counts anyway, so a scrape costs little. This module imports
`prometheus_client`. To save memory, import it only at the first scrape.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily
from prometheus_client.registry import Collector

from weave_gossip.core.status import ConnectionState
from weave_gossip.driver.driver import Driver

Family = GaugeMetricFamily | CounterMetricFamily


class MeshCollector(Collector):
    """Reads the driver at each scrape."""

    def __init__(self, driver: Driver, *, is_encrypted: bool) -> None:
        self._driver = driver
        self._encryption = "yes" if is_encrypted else ""

    def collect(self) -> Iterator[Family]:
        """All metric families."""
        status = self._driver.ask(lambda mesh: mesh.queries.status())
        states = Counter(
            each.state for each in self._driver.ask(lambda mesh: mesh.queries.connections())
        )
        connections = GaugeMetricFamily(
            "weave_gossip_connections",
            "Links, and addresses without one. Packets of pods do not use links.",
            labels=["state", "link_encryption"],
        )
        for state in ConnectionState:
            connections.add_metric([state.value, self._encryption], states[state])
        yield connections
        yield CounterMetricFamily(
            "weave_connection_terminations",
            "Links that have ended.",
            value=status.terminated_connections,
        )
        peers = GaugeMetricFamily(
            "weave_gossip_peers", "Known peers, this one included.", labels=["reachable"]
        )
        peers.add_metric(["yes"], status.reachable_peers)
        peers.add_metric(["no"], status.known_peers - status.reachable_peers)
        yield peers
        yield GaugeMetricFamily(
            "weave_gossip_documents", "Replicated documents held.", value=status.documents
        )
        yield GaugeMetricFamily(
            "weave_gossip_documents_quarantined",
            "Versions that a consumer could not read.",
            value=len(self._driver.ask(lambda mesh: mesh.queries.quarantined())),
        )
