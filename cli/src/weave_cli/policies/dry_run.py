"""`weave policy dry-run`: what the policies of a file would change."""

from __future__ import annotations

import argparse
from collections.abc import Iterator
from contextlib import contextmanager

import grpc
import msgspec

from weave.npc.v1 import npc_pb2
from weave_cli.console.failure import Unusable
from weave_cli.policies import breaking
from weave_cli.policies.record import listing
from weave_cli.policies.record.joining import join
from weave_client import Node, Record, ServiceError, errors_of, read_record

# For a change that is about thousands of pods. `kubectl weave` waits a little longer.
_TIMEOUT_S = 55.0
_ABOUT_THE_FILE = (grpc.StatusCode.INVALID_ARGUMENT, grpc.StatusCode.NOT_FOUND)


def dry_run(node: Node, arguments: argparse.Namespace) -> tuple[str, int]:
    """The differences in words, and the exit status: 1 if there are some."""
    # Importing PyYAML takes as long as the rest of the command.
    from weave_cli.policies import policy_files

    namespace, delete, limit = arguments.namespace, arguments.delete, arguments.limit
    if limit < 1:
        raise Unusable(f"--limit {limit}: use a number above 0")
    if arguments.recorded and arguments.output == listing.RAW:
        raise Unusable(f"--recorded prints only text: leave out --output={listing.RAW}")
    if not (paths := [*arguments.filename, *arguments.file]):
        raise Unusable("give a file or a folder, or - for the standard input")
    documents = policy_files.read(paths, recursive=arguments.recursive)
    request = npc_pb2.DryRunRequest(
        documents=documents, namespace=namespace, delete=delete, limit=limit
    )
    answer = ask(node, request)
    record = read_record(answer.record)
    if arguments.recorded:
        return "", breaking.show(answer.changes, [record], limit)
    status, text = int(has_changes(answer, record)), "\n\n".join(paragraphs(answer))
    if arguments.output == listing.RAW:
        return msgspec.json.encode({"text": text, "record": record}).decode(), status
    past = listing.consequences(join([record]), limit) if answer.HasField("record") else ()
    return "\n\n".join(filter(None, [text, "\n".join(past)])), status


def ask(node: Node, request: npc_pb2.DryRunRequest) -> npc_pb2.DryRunResponse:
    """Lets npc try the policies. Raises Unusable."""
    with _errors():
        return node.npc.DryRun(request, timeout=_TIMEOUT_S)


def has_changes(answer: npc_pb2.DryRunResponse, record: Record) -> bool:
    """Whether a verdict would change. Raises Unusable if npc cannot tell."""
    found = bool(answer.differences or answer.connections or listing.turned(join([record])))
    if answer.is_incomplete and not found:
        raise Unusable("there was too much to compare: give fewer policies at once")
    return found


def paragraphs(answer: npc_pb2.DryRunResponse) -> list[str]:
    """Returns the text about the policies, about all pods, and about this node's connections."""
    head = [*answer.policies, *(f"note: {note}" for note in answer.notes)]
    parts = head, _pod_lines(answer), _connection_lines(answer)
    return list(filter(None, map("\n".join, parts)))


@contextmanager
def _errors() -> Iterator[None]:
    """Errors of the service. Those about a document begin with its file."""
    try:
        with errors_of("npc"):
            yield
    except ServiceError as error:
        if error.code is grpc.StatusCode.DEADLINE_EXCEEDED:
            text = f"npc has not finished within {_TIMEOUT_S:g} s: give fewer policies at once"
            raise Unusable(text) from error
        is_about_the_file = error.code in _ABOUT_THE_FILE
        raise Unusable(error.reason if is_about_the_file else str(error)) from error


def _pod_lines(answer: npc_pb2.DryRunResponse) -> Iterator[str]:
    if not answer.differences:
        yield "pods: no verdict would change"
    else:
        yield (
            f"pairs of pods: {answer.denied_pairs} would lose connections, "
            f"{answer.allowed_pairs} would gain connections"
        )
    if answer.is_incomplete:
        yield "there was too much to compare: the list is incomplete"
    for difference in answer.differences:
        yield from _difference_lines(difference)
    if answer.differences_left_out:
        yield f"{answer.differences_left_out} more differences; --limit lists more"


def _difference_lines(each: npc_pb2.DryRunResponse.Difference) -> Iterator[str]:
    verdict = "would be allowed" if each.allowed else "would be DENIED"
    yield f"{verdict}: {each.traffic} from {each.sources} to {each.destinations}"
    yield from (f"    now:  {text}" for text in each.before)
    yield from (f"    then: {text}" for text in each.after)


def _connection_lines(answer: npc_pb2.DryRunResponse) -> Iterator[str]:
    if not answer.connections:
        yield f"running connections of node {answer.node}: no verdict would change"
        return
    yield f"running connections of node {answer.node}, and of no other node:"
    for each in answer.connections:
        verdict = "could continue" if each.allowed else "would END"
        yield f"{each.count} {verdict}: {each.text}"
        yield from (f"    then: {text}" for text in each.after)
    if answer.connections_left_out:
        yield f"{answer.connections_left_out} more connections; --limit lists more"
