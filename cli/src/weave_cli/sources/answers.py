"""The answers of a node's services to the question for their status."""

from __future__ import annotations

import os
import pathlib
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from weave.cni.v1 import cni_pb2
from weave.diagnosis.v1 import diagnosis_pb2
from weave.gossip.v1 import gossip_pb2
from weave.ipam.v1 import ipam_pb2
from weave.npc.v1 import npc_pb2
from weave.router.v1 import router_pb2
from weave_client import ANSWER_TIMEOUT_S, Node, Path, ServiceError, errors_of, read_path
from weave_model.problem import Problem
from weave_runtime.problems import problem_file
from weave_runtime.problems.problem_list import read_problem, write_problem

# With cni-shim, npc is asked, too.
SERVICES = ("gossip", "ipam", "router", "cni")
# The state of the path to a holder of an egress address that is the node itself.
OWN = "own"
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


def write_answers(answers: Answers) -> diagnosis_pb2.GetStatusResponse:
    """Returns them as a message."""
    message = diagnosis_pb2.GetStatusResponse(**{k: getattr(answers, k) for k in _REQUESTS})
    for service in dict.fromkeys([*answers.problems, *answers.left]):
        left = map(write_problem, answers.left.get(service, ()))
        message.silent.add(service=service, reason=answers.problems.get(service), problems=left)
    return message


def read_answers(message: diagnosis_pb2.GetStatusResponse) -> Answers:
    """Reverses `write_answers`."""
    return Answers(
        **{field.name: value for field, value in message.ListFields() if field.name in _REQUESTS},
        problems={each.service: each.reason for each in message.silent if each.reason},
        left={e.service: list(map(read_problem, e.problems)) for e in message.silent if e.problems},
    )


def holders_of(answers: Answers) -> dict[str, str]:
    """The state of the path to each peer that holds an egress address."""
    entries = answers.router.egress if answers.router else ()
    holders = {peer.name for e in entries for address in e.addresses for peer in address.holders}
    states = {path.peer: path.state for path in paths_of(answers)} if holders else {}
    # The router has a path to each peer but itself.
    own = {answers.gossip.name} if answers.gossip else holders - states.keys()
    return {peer: OWN if peer in own else states.get(peer, "unknown") for peer in holders}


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
