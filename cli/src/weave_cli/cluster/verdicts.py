"""The results of `kubectl weave check`, and the checks that need no packet. No I/O."""

from __future__ import annotations

import enum
from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from weave_cli.cluster import egress
from weave_cli.cluster.agents import addresses
from weave_cli.cluster.status import Summary, egress_entries
from weave_kubernetes.answers import Object
from weave_kubernetes.objects import names


class Result(enum.Enum):
    """The value is shown to the user."""

    PASSED = "ok"
    FAILED = "FAIL"
    # The cluster does not have the feature.
    SKIPPED = "skip"
    # It could not be checked, or only in part.
    UNKNOWN = "?"


class Verdict(NamedTuple):
    """One line, and those below it."""

    result: Result
    text: str
    details: Sequence[str] = ()


def judge(text: str, faults: Sequence[str], gaps: Sequence[str] = ()) -> Verdict:
    """`text` says what was examined, and `gaps` what could not be."""
    result = Result.FAILED if faults else Result.UNKNOWN if gaps else Result.PASSED
    return Verdict(result, text, [*faults, *(f"not checked: {gap}" for gap in dict.fromkeys(gaps))])


def encryption(nodes: Mapping[str, Summary], mode: str) -> Verdict:
    """Whether each path is encrypted or trusted. `mode` is that of the chart."""
    encrypted = sum(each.encrypted_paths for each in nodes.values())
    trusted = sum(each.trusted_paths for each in nodes.values())
    if mode in ("", "off") and not encrypted:
        return Verdict(Result.SKIPPED, "it is off: packets between nodes are NOT encrypted")
    faults = [
        f"{node}: {clear} paths are not encrypted, see `kubectl weave status encryption`"
        for node, each in nodes.items()
        if (clear := sum(each.paths.values()) - each.encrypted_paths - each.trusted_paths) > 0
    ]
    gaps = [n for n, each in nodes.items() if not each.paths and (each.peers or not each.version)]
    if not (encrypted or faults or gaps):
        return Verdict(Result.SKIPPED, "no path leads to a node outside the trusted subnets")
    text = f"the routers report {encrypted} encrypted paths, and {trusted} in trusted subnets"
    return judge(text, faults, gaps)


def egress_addresses(nodes: Mapping[str, Summary], *, is_wanted: bool) -> Verdict:
    """Whether each node has a gateway for each entry. `is_wanted`: the chart has entries."""
    told = egress_entries(nodes)
    text = f"the gateways that {len(told)} of {len(nodes)} routers report"
    gaps = [f"the router of {node}" for node in nodes if node not in told]
    return judge(text, egress.faults(told, is_wanted=is_wanted), gaps)


def duplicates(nodes: Mapping[str, Summary], pods: Sequence[Object]) -> Verdict:
    """Whether Kubernetes or ipam knows an address with two users."""
    users = defaultdict(list)
    for pod in pods:
        for address in () if pod["spec"].get("hostNetwork") else addresses(pod):
            users[address].append(pod)
    faults = [f"{names(each)} have {address}" for address, each in users.items() if len(each) > 1]
    faults += (f"{node}: {line}" for node, each in nodes.items() for line in each.conflicts)
    gaps = [f"ipam of {node}" for node, each in nodes.items() if not each.ranges]
    return judge(f"{len(users)} addresses of pods, compared for duplicates", faults, gaps)
