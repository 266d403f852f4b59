"""Gets the map of workloads from a cluster."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from weave_cli.policies.record.blame import excused
from weave_cli.policies.record.facts import Facts
from weave_cli.policies.record.joining import join
from weave_cli.web.drawing import Drawing, draw, period_of
from weave_cli.web.model import Node
from weave_cli.web.source import Source


async def workload_map(
    source: Source, nodes: Sequence[Node], minutes: int, namespace: str
) -> Drawing:
    """The page has no access to the API server, so its rules know no Services."""
    records, missing = await source.records(period_of(minutes), namespace)
    if not records:
        # No node has answered, so the page cannot tell whether recording is on.
        return Drawing(remarks=join([], namespace, missing).remarks, missing=sorted(missing))
    facts = Facts(node_addresses={node.address for node in nodes if node.address})
    for pod in source.pods():
        of_pod, slash, name = pod.name.partition("/")
        if slash and pod.labels:
            facts.add_labels(of_pod, name, pod.labels)
    return await asyncio.to_thread(
        lambda: draw(excused(join(records, namespace, missing), facts), facts, namespace, missing)
    )
