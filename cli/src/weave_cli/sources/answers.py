"""The answers of a node's services to the question for their status."""

from __future__ import annotations

import os
import pathlib
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from weave.cni.v1 import cni_pb2
from weave.gossip.v1 import gossip_pb2
from weave.ipam.v1 import ipam_pb2
from weave.npc.v1 import npc_pb2
from weave.router.v1 import router_pb2
from weave_client import ANSWER_TIMEOUT_S, Node, Path, ServiceError, errors_of, read_path
from weave_model.problem import Problem
from weave_runtime.problems import problem_file

_REQUESTS: Mapping[str, Any] = {
    "gossip": gossip_pb2.GetStatusRequest,
    "ipam": ipam_pb2.GetStatusRequest,
    "router": router_pb2.GetStatusRequest,
    "cni": cni_pb2.GetStatusRequest,
    "npc": npc_pb2.GetStatusRequest,
}


@dataclass(frozen=True, slots=True)
class Answers:
    """The answers of the services of one node."""

    gossip: gossip_pb2.GetStatusResponse | None = None
    ipam: ipam_pb2.GetStatusResponse | None = None
    router: router_pb2.GetStatusResponse | None = None
    cni: cni_pb2.GetStatusResponse | None = None
    npc: npc_pb2.GetStatusResponse | None = None
    # For each service without an answer: the reason.
    problems: Mapping[str, str] = field(default_factory=dict)
    # What these services have left in their problem files.
    left: Mapping[str, Sequence[Problem]] = field(default_factory=dict)


def failures_of(answers: Answers) -> list[tuple[str, str]]:
    """The service and one sentence, for each work that keeps failing."""
    told = {service: getattr(answers, service) for service in _REQUESTS}
    own = [(service, text) for service, each in told.items() if each for text in each.failing_work]
    others = answers.gossip.failing_work_of_others if answers.gossip else ()
    return own + [line.partition(": ")[::2] for line in others]


def ask(
    node: Node, *services: str, brief: Collection[str] = (), without_peers: bool = False
) -> Answers:
    """Asks these services one after the other. A missing answer goes to `problems`.

    The services in `brief` leave out their longest lists. `without_peers`: gossip leaves out its
    peers, connections and targets.
    """
    answers: dict[str, Any] = {}
    problems: dict[str, str] = {}
    asked = list(services)
    for service in asked:
        try:
            with errors_of(service):
                request = _REQUESTS[service](**({"brief": True} if service in brief else {}))
                if service == "gossip":
                    request.without_peers = without_peers
                stub = getattr(node, service)
                answers[service] = stub.GetStatus(request, timeout=ANSWER_TIMEOUT_S)
        except ServiceError as failure:
            problems[service] = str(failure)
        if service == "cni" and _has_npc(answers.get(service), node.run_dir):
            asked.append("npc")
    left = left_by(problems, node.run_dir)
    for service in left.keys() & problems.keys():
        problems[service] = f"{service} does not answer: {left[service][0].cause}"
    return Answers(**answers, problems=problems, left=left)


def _has_npc(cni: cni_pb2.GetStatusResponse | None, run_dir: str | None) -> bool:
    """Only a node that enforces policies has this service. Without cni-shim, its socket tells."""
    if cni is not None:
        return cni.enforces_policy
    return run_dir is not None and os.path.exists(pathlib.Path(run_dir, "npc", "api.sock"))  # noqa: PTH110 - it raises no PermissionError


def left_by(silent: Collection[str], run_dir: str | None) -> dict[str, Sequence[Problem]]:
    """The problem files of these services. None for `run_dir`: they are on another machine."""
    if run_dir is None:
        return {}
    # Only cni-shim knows whether the node has npc.
    services = [*silent, "npc"] if "cni" in silent else silent
    found = {service: problem_file.read(pathlib.Path(run_dir, service)) for service in services}
    return {service: problems for service, problems in found.items() if problems}


def paths_of(answers: Answers) -> tuple[Path, ...]:
    """The path to each peer that the router knows."""
    return tuple(map(read_path, answers.router.paths)) if answers.router else ()


def nicknames_of(answers: Answers) -> dict[str, str]:
    """The nickname of each peer that gossip knows."""
    return {p.name: p.nickname for p in answers.gossip.peers} if answers.gossip else {}


def stale_policies(npc: npc_pb2.GetStatusResponse | None) -> str:
    """Since when npc cannot follow the API server, and why. Empty: it can."""
    if npc is None or not npc.HasField("stale"):
        return ""
    return f"policies are stale since {npc.stale.since}: {npc.stale.reason}"
