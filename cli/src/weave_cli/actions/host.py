"""The commands for the service of plain hosts: `weave dns-*`, `status dns`, a step of `reset`."""

from __future__ import annotations

import argparse
import contextlib
import re
from typing import Any

from weave.host.v1 import host_pb2
from weave_cli.actions import sandboxes
from weave_cli.console import terminal
from weave_cli.console.failure import Failure, Unusable
from weave_cli.console.verbs import add_verb
from weave_client import ANSWER_TIMEOUT_S, Node, NotAnswering, ServiceError, errors_of

# Docker and podman disconnect one container after the other.
_RESET_TIMEOUT_S = 300.0
_ADDRESS = re.compile(r"(ip:)?([0-9]+\.[0-9.]+|[0-9a-fA-F]*:.*)(/[0-9]+)?")


def add_dns_verbs(verbs: Any) -> None:
    """Adds the commands."""
    for name, run, text in (
        ("dns-add", _add, "give a container or an address a DNS name"),
        ("dns-remove", _remove, "remove DNS names of this host"),
    ):
        # As in Weave Net, -h is the name.
        parser = verbs.add_parser(name, help=text, description=text, conflict_handler="resolve")
        parser.set_defaults(run=run, prog=parser.prog)
        parser.add_argument(
            "-h",
            dest="names",
            metavar="NAME",
            action="append",
            default=[],
            help="name, with or without the domain; may be repeated",
        )
        parser.add_argument(
            "words", nargs="*", metavar="ADDRESS|CONTAINER", help="addresses, at most one container"
        )
    lookup = add_verb(verbs, "dns-lookup", _lookup, "print the addresses of a container's name")
    lookup.add_argument("name", metavar="NAME")
    add_verb(verbs, "dns-args", _docker_options, "print the DNS options for `docker run`")


def ask_host(node: Node, name: str = "") -> host_pb2.GetStatusResponse:
    """The status with all names, or with one. Raises ServiceError or Failure."""
    answer: host_pb2.GetStatusResponse = _call(node, "GetStatus", name=name)
    return answer


def dns_status(node: Node) -> tuple[str, int]:
    """One line for each address of a name, with the columns of Weave Net."""
    answer = ask_host(node)
    for problem in answer.problems:
        terminal.warn(problem)
    suffix = f".{answer.domain}"
    lines = [
        f"{e.name.removesuffix(suffix):12} {e.address:15}"
        f" {e.container or 'weave:extern':12} {e.peer}"
        for e in answer.entries
    ]
    return "\n".join(lines) if answer.domain else "DNS is off", int(bool(answer.problems))


def announce(node: Node, result: str) -> tuple[str, int]:
    """Ends `attach` and `detach`. A host with DNS then sees the change at once."""
    with contextlib.suppress(ServiceError, Failure):
        _refresh_names(node)
    return result, 0


def _refresh_names(node: Node) -> None:
    """Lets the host service read the attachments again, as it does before each status."""
    ask_host(node)


def reset(node: Node) -> None:
    """Removes our networks from Docker and podman, if the service runs. Raises ServiceError."""
    with contextlib.suppress(Failure):
        _call(node, "Reset", _RESET_TIMEOUT_S)


def _add(node: Node, arguments: argparse.Namespace) -> tuple[str, int]:
    _call_for_names(node, "AddName", arguments)
    return "", 0


def _remove(node: Node, arguments: argparse.Namespace) -> tuple[str, int]:
    missed = []
    for name, answer in _call_for_names(node, "RemoveName", arguments).items():
        words = arguments.words if answer.nothing_matched else answer.unmatched_addresses
        if answer.nothing_matched or words:
            missed.append(" of ".join(filter(None, [f"name {name}".strip(), " ".join(words)])))
    if missed:
        raise Failure(
            f"not removed: this host has no {', no '.join(missed)};"
            " `weave status dns` shows the host of each name"
        )
    return "", 0


def _call_for_names(node: Node, method: str, arguments: argparse.Namespace) -> dict[str, Any]:
    """The answer for each name. The empty name stands for a command without -h."""
    # An empty value, such as that of an unset variable, would select all.
    if "" in (*arguments.names, *arguments.words):
        raise Unusable(f"{arguments.prog}: a name, an address or a container is empty")
    selection, answers = _selection(arguments), dict[str, Any]()
    for name in dict.fromkeys(arguments.names or [""]):
        try:
            answers[name] = _call(node, method, name=name, **selection)
        except ServiceError:
            if answers:
                terminal.warn(f"done only for {' and '.join(answers)}")
            raise
    return answers


def _lookup(node: Node, arguments: argparse.Namespace) -> tuple[str, int]:
    if not arguments.name:
        raise Unusable("weave dns-lookup: the name is empty")
    addresses = sorted({entry.address for entry in ask_host(node, arguments.name).entries})
    return "\n".join(addresses), int(not addresses)


def _docker_options(node: Node, _: argparse.Namespace) -> tuple[str, int]:
    answer = ask_host(node)
    return f"--dns={answer.server} --dns-search={answer.domain}." if answer.domain else "", 0


def _selection(arguments: argparse.Namespace) -> dict[str, Any]:
    addresses = [word.removeprefix("ip:") for word in arguments.words if _ADDRESS.fullmatch(word)]
    containers = [word for word in arguments.words if not _ADDRESS.fullmatch(word)]
    if len(containers) > 1:
        raise Unusable(f"give one container, not {' and '.join(containers)}; a name follows -h")
    # The service knows only attached containers. It would take another's name for part of an id.
    container = "".join(map(sandboxes.id_of, containers))
    return {"addresses": addresses, "container": container}


def _call(node: Node, method: str, timeout_s: float = ANSWER_TIMEOUT_S, **fields: Any) -> Any:
    try:
        call = getattr(node.host, method)
    except NotAnswering as error:
        raise Failure(f"only hosts with `weave launch` have names; {error}") from error
    with errors_of("host"):
        return call(getattr(host_pb2, f"{method}Request")(**fields), timeout=timeout_s)
