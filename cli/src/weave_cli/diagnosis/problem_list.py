"""The one list of a node's problems, which all tools print. The services decide what is in it."""

from __future__ import annotations

from collections.abc import Iterator

from weave_cli.sources.answers import Answers
from weave_model.problem import Problem, Severity
from weave_runtime.problems.problem_list import WAIT, read_log, read_problem

# The names in `Answers` and of the processes. Each service needs those before it.
_SERVICES = {
    "gossip": "gossip",
    "ipam": "ipam",
    "router": "router",
    "npc": "npc",
    "cni": "cni-shim",
}
_RANKS = {name: rank for rank, name in enumerate(_SERVICES.values())}


def problem_list(answers: Answers) -> list[Problem]:
    """The root cause comes first: the worst problem of the service that the others need.

    A service that only waits for another one adds no entry to that of the cause.
    """
    found = [problem for service in _SERVICES for problem in _of_service(answers, service)]
    listed: list[Problem] = []
    for each in sorted(found, key=lambda each: (each.severity, _rank(each))):
        if not (_only_waits(each) and any(_explains(other, each) for other in listed)):
            listed.append(each)
    return listed


def as_entry(problem: Problem) -> dict[str, str]:
    """An entry of `ProblemList` in the report."""
    return {
        "Service": problem.service,
        "Kind": problem.kind,
        "Severity": problem.severity.name.lower(),
        "Cause": problem.cause,
        "Remedy": problem.remedy,
    }


def _rank(problem: Problem) -> int:
    return _RANKS.get(problem.service, len(_RANKS))


def _only_waits(problem: Problem) -> bool:
    """Other waits have a remedy of their own, such as that for the API server."""
    is_plain = problem.kind == "preflight" or (problem.kind, problem.remedy) == ("waiting", WAIT)
    return is_plain and problem.severity is Severity.WAITING


def _explains(cause: Problem, waiting: Problem) -> bool:
    if cause.severity is Severity.WARNING or cause.kind == "path":
        return False
    return _rank(cause) <= _rank(waiting) or cause.kind in ("no-answer", "exited")


def _of_service(answers: Answers, service: str) -> Iterator[Problem]:
    if service in answers.left:
        yield from answers.left[service]
    elif service in answers.problems:
        name, cause = _SERVICES[service], answers.problems[service].removeprefix(f"{service}: ")
        if cause.startswith(f"{service} "):
            cause = name + cause.removeprefix(service)
        yield Problem(name, "no-answer", Severity.ERROR, cause, read_log(name))
    elif answer := getattr(answers, service):
        yield from map(read_problem, answer.problem_list)
