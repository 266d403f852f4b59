"""Asks the service Diagnosis of a node that this process does not run on."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

from weave.diagnosis.v1 import diagnosis_pb2 as pb
from weave_cli.console.failure import Unusable
from weave_cli.sources.answers import Answers, read_answers
from weave_client import Node, NotAnswering, ServiceError, errors_of

# The node waits five seconds for each service, and `why` may trace a tunnel for half a minute.
TIMEOUT_S = 60.0


def why(node: Node, request: pb.WhyRequest) -> pb.WhyResponse:
    """Lets the node examine a connection."""
    with errors():
        return node.diagnosis.Why(request, timeout=TIMEOUT_S)


def answers(node: Node, *services: str) -> Answers:
    """Returns what `answers.ask` finds on the node, with what failed services have left."""
    with errors():
        request = pb.GetStatusRequest(services=services)
        return read_answers(node.diagnosis.GetStatus(request, timeout=TIMEOUT_S))


@contextlib.contextmanager
def errors() -> Iterator[None]:
    """Turns the error of a call into Unusable. The node's own text names its service."""
    try:
        with errors_of("the container weave"):
            yield
    except ServiceError as error:
        raise Unusable(str(error) if isinstance(error, NotAnswering) else error.reason) from error
