"""Answers the calls of the gRPC service Diagnosis, in a process on the node."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import grpc
from google.protobuf.message import Message

from weave.diagnosis.v1 import diagnosis_pb2 as pb
from weave_cli.console.failure import Failure
from weave_cli.diagnosis.summary import summaries, summary
from weave_cli.sources.answers import SERVICES, ask, write_answers
from weave_client import Node, ServiceError
lazy from weave_cli.diagnosis.verify.command import compare
lazy from weave_cli.diagnosis.why.command import diagnose


def responses(run_dir: Path, name: str, request: bytes) -> Iterator[Message]:
    """Yields the responses of one call. Raises ServiceError."""
    try:
        with Node(run_dir) as node:
            yield from _responses(node, run_dir, name, request)
    except Failure as error:
        raise _error(grpc.StatusCode.FAILED_PRECONDITION, str(error)) from error
    except NotImplementedError as error:
        raise _error(grpc.StatusCode.UNIMPLEMENTED, name) from error
    except ServiceError as error:
        raise _error(grpc.StatusCode.UNAVAILABLE, str(error)) from error


def _responses(node: Node, run_dir: Path, name: str, request: bytes) -> Iterator[Message]:
    match name:
        case "Why":
            yield diagnose(node, pb.WhyRequest.FromString(request), run_dir)
        case "Verify":
            yield compare(node)
        case "GetStatus":
            services = dict.fromkeys(pb.GetStatusRequest.FromString(request).services or SERVICES)
            if unknown := sorted(services.keys() - SERVICES):
                raise Failure(f"there is no service {unknown[0]!r}")
            yield write_answers(ask(node, *services))
        case "GetSummary":
            yield pb.GetSummaryResponse(summary=summary(node))
        case "ListSummaries":
            for each, found in summaries(
                node, {*pb.ListSummariesRequest.FromString(request).nodes}
            ):
                yield pb.ListSummariesResponse(node=each, summary=found)
        case _:
            raise NotImplementedError(name)


def _error(code: grpc.StatusCode, reason: str) -> ServiceError:
    return ServiceError(reason, code, reason)
