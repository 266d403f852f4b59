"""What gossip knows about the address ranges of a Kubernetes cluster, for ipam and the router.

It is a file beside the socket of gossip, so that both can restart while gossip is down.
"""

from __future__ import annotations

import asyncio
import json
import logging
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

from weave_model.options import option
from weave_model.prefix import Family, Prefix
from weave_model.usable import DEFAULT_RANGE
from weave_runtime.filesystem.files import replace_file
from weave_runtime.tasks.pulse import pulse

# gossip starts at the same time.
_RETRY_S = 0.1
_FOLLOW_S = 5.0
USUAL_API_PORT = 6443

log = logging.getLogger(__name__)

Mismatch = tuple[
    Literal["cluster-range", "service-overlap", "pod-outside-range", "name-server-hidden"], str
]


@dataclass(frozen=True, kw_only=True)
class RangeOptions:
    """The options of the services that need the range of pods."""

    range_from_cluster: bool = option(
        False,
        chart="ipam.ranges",
        harmless=True,
        help="on Kubernetes, without --ipalloc-range: keep the range in use, or take the pod CIDR",
    )

    def asks_gossip(self, given: tuple[Prefix, ...]) -> bool:
        """Whether gossip decides on the ranges. `given` is the option ipalloc-range."""
        return self.range_from_cluster and given == (DEFAULT_RANGE,)


@dataclass(frozen=True, slots=True)
class ClusterRanges:
    """`services` are the parts of `pods` that belong to Services."""

    pods: tuple[Prefix, ...] = ()
    services: tuple[Prefix, ...] = ()
    warnings: tuple[Mismatch, ...] = ()
    # The parts of `pods` that pods of another network or of an earlier install may use.
    reserved: tuple[Prefix, ...] = ()
    # Name and address of each such pod on this node.
    old_pods: tuple[tuple[str, Prefix], ...] = ()
    # Node and address of some pods of this install. Only a node without a ring has them.
    served_pods: tuple[tuple[str, Prefix], ...] = ()
    # The TCP ports at which the API servers listen.
    api_ports: tuple[int, ...] = (USUAL_API_PORT,)

    @property
    def unusable(self) -> tuple[Prefix, ...]:
        """What no new pod may get."""
        return (*self.services, *self.reserved)

    def nodes_with_pods(self, family: Family) -> tuple[str, ...]:
        """The nodes in `served_pods` with an address of this family."""
        return tuple(sorted({node for node, held in self.served_pods if held.family is family}))


def path(run_dir: Path) -> Path:
    """The place of the file."""
    return run_dir / "gossip" / "ranges.json"


def write(run_dir: Path, ranges: ClusterRanges) -> None:
    """Replaces the file if its content differs. Raises OSError."""
    if ranges != read(run_dir):
        content: dict[str, object] = {
            "pods": ranges.pods,
            "services": ranges.services,
            "warnings": ranges.warnings,
        }
        if ranges.reserved:
            content |= {"reserved": ranges.reserved, "old_pods": ranges.old_pods}
        if ranges.served_pods:
            content["served_pods"] = ranges.served_pods
        if ranges.api_ports != (USUAL_API_PORT,):
            content["api_ports"] = ranges.api_ports
        replace_file(path(run_dir), json.dumps(content, default=str).encode(), 0o644)


def read(run_dir: Path) -> ClusterRanges:
    """Empty without a readable file, as on hosts without Kubernetes."""
    try:
        content = json.loads(path(run_dir).read_bytes())
        return ClusterRanges(
            tuple(map(Prefix.parse, content["pods"])),
            tuple(map(Prefix.parse, content["services"])),
            tuple((kind, text) for kind, text in content["warnings"]),
            tuple(map(Prefix.parse, content.get("reserved", ()))),
            tuple((name, Prefix.parse(held)) for name, held in content.get("old_pods", ())),
            tuple((node, Prefix.parse(held)) for node, held in content.get("served_pods", ())),
            tuple(map(int, content.get("api_ports", (USUAL_API_PORT,)))),
        )
    except OSError, ValueError, KeyError, TypeError, AttributeError:
        return ClusterRanges()


async def pod_ranges(run_dir: Path) -> tuple[Prefix, ...]:
    """Waits until gossip has chosen the ranges."""
    if not read(run_dir).pods:
        log.info("waiting for gossip to find the address range of the cluster")
    while not (found := read(run_dir).pods):  # noqa: ASYNC110 - another process writes it
        await asyncio.sleep(_RETRY_S)
    return found


async def follow(run_dir: Path, changed: Callable[[ClusterRanges], None]) -> None:
    """Calls `changed` with the content, and after each change, until cancelled."""
    known = None
    while True:
        if (found := read(run_dir)).pods and found != known:
            known = found
            changed(found)
        await pulse(_FOLLOW_S)
