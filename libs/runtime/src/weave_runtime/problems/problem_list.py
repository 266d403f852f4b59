"""What the lists of problems of all services have in common: some entries, and their limits."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence

from weave.types.v1 import types_pb2
from weave_model.problem import Problem, Severity
from weave_model.text import printable

# A peer can write thousands of documents, and a cluster can have as many faulty policies.
MAX_OF_KIND = 8
MAX_LETTERS = 1000
MAX_NAMES = 5
WAIT = "Wait for a moment. If that lasts, solve the other problems first"
# The name of such a store. Its errors reach the status by many ways, and through other services.
_REDIS = re.compile(r"Redis at (redis|rediss|unix)://")
_REPAIR_REDIS = (
    "Start Redis, and let this node reach it. If it answers, correct there what the message names"
)


def read_log(service: str) -> str:
    """The remedy for a fault that only the log explains."""
    return (
        f"Read the log of {service}, with `kubectl logs POD -c {service}` or "
        f"`journalctl -u weave@{service}`"
    )


def remedy_for(cause: str, usual: str) -> str:
    """The usual remedy, unless the cause is a fault of Redis."""
    return _REPAIR_REDIS if _REDIS.search(cause) else usual


def failing(service: str, work: Iterable[str]) -> Iterator[Problem]:
    """One entry for each sentence of `retried.failures`."""
    remedy = f"Remove the cause in the message; {service} tries again by itself"
    return (Problem(service, "failing-work", Severity.WARNING, text, remedy) for text in work)


def set_aside(service: str, files: Iterable[str]) -> Iterator[Problem]:
    """One entry for each file with a record that the service could not read."""
    remedy = "Keep a copy for a bug report, and delete the file"
    for path in files:
        cause = f"unreadable record kept in {path}"
        yield Problem(service, "unreadable-record", Severity.WARNING, cause, remedy)


def some(names: Sequence[str]) -> str:
    """The first names, and the number of the others."""
    more = len(names) - MAX_NAMES
    return ", ".join(names[:MAX_NAMES]) + (f" and {more} more" if more > 0 else "")


def one_line(text: str) -> str:
    """A text of bounded length without control characters. It may quote a peer or a file name."""
    return printable(" ".join(text[:MAX_LETTERS].split()))


def write_problems(problems: Iterable[Problem]) -> list[types_pb2.Problem]:
    """The field `problem_list`: the worst first, each cause once, and few of each kind."""
    by_cause: dict[tuple[str, str], Problem] = {}
    for each in sorted(problems, key=lambda problem: problem.severity):
        by_cause.setdefault((each.service, each.cause), each)
    totals = Counter(each.kind for each in by_cause.values())
    seen: Counter[str] = Counter()
    messages = []
    for each in by_cause.values():
        seen[each.kind] += 1
        if seen[each.kind] <= MAX_OF_KIND:
            messages.append(_message(each, each.cause))
        elif seen[each.kind] == MAX_OF_KIND + 1:
            more = totals[each.kind] - MAX_OF_KIND
            messages.append(_message(each, f"{more} more of the kind {each.kind}"))
    return messages


def write_problem(problem: Problem) -> types_pb2.Problem:
    """Returns one entry as a message."""
    return _message(problem, problem.cause)


def read_problem(message: types_pb2.Problem) -> Problem:
    """A severity of a later release counts as a warning."""
    is_known = int(message.severity) in list(Severity)
    severity = Severity(message.severity) if is_known else Severity.WARNING
    return Problem(message.service, message.kind, severity, message.cause, message.remedy)


def _message(problem: Problem, cause: str) -> types_pb2.Problem:
    return types_pb2.Problem(
        service=problem.service,
        kind=problem.kind,
        severity=types_pb2.Severity.Value(f"SEVERITY_{problem.severity.name}"),
        cause=one_line(cause),
        remedy=one_line(remedy_for(cause, problem.remedy)),
    )
