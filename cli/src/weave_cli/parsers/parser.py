"""The words of all commands."""

from __future__ import annotations

import argparse
import os
from pathlib import Path
from typing import Any

from weave_cli.actions import containers
from weave_cli.actions.host import add_dns_verbs
from weave_cli.console import watching
from weave_cli.console.completion import SHELLS, completion, offer_words
from weave_cli.console.failure import Unusable
from weave_cli.console.strict_parser import StrictParser
from weave_cli.console.verbs import add_help, add_verb
from weave_cli.diagnosis.status.formats import FORMATS
from weave_cli.diagnosis.status.report import report
from weave_cli.diagnosis.status.status_parts import PARTS, show_status
from weave_cli.diagnosis.status.templates import render
from weave_cli.diagnosis.verify.command import verify
from weave_cli.diagnosis.why.command import why
from weave_cli.migration.parser import add_migration
from weave_cli.parsers.action_parser import add_actions
from weave_cli.parsers.groups import GroupedHelp
from weave_cli.parsers.policy_parser import add_policy
from weave_cli.policies import flows
from weave_cli.policies.record.listing import RAW, duration
from weave_cli.sources.answers import ask
from weave_cli.web import PORT
from weave_client import RUN_DIR, Node
from weave_model.version import VERSION


def _report(node: Node, arguments: argparse.Namespace) -> tuple[str, int]:
    answers = ask(node, "gossip", "ipam", "router", "cni")
    if arguments.format is None:
        text = FORMATS[arguments.output](answers)
    else:
        text = render(arguments.format, report(answers))
    return text, int(bool(answers.problems))


def _web(_: Node, arguments: argparse.Namespace) -> tuple[str, int]:
    # It needs asyncio and a server, which would slow down all other commands.
    from weave_cli.web.access import Access
    from weave_cli.web.command import IDLE_S, web

    if not 0 <= arguments.port < 1 << 16:
        raise Unusable(f"--port {arguments.port}: use a number from 0 to 65535; 0 finds a free one")
    if bool(arguments.node) != bool(arguments.certificates):
        raise Unusable("use --node and --certificates together")
    access = Access(str(arguments.run_dir))
    if arguments.node:
        try:
            access = Access.remote(arguments.node, arguments.certificates)
        except ValueError as error:
            raise Unusable(f"--node: {error}") from error
        except OSError as error:
            raise Unusable(f"--certificates: {error.filename}: {error.strerror}") from error
    return web(access, arguments.port, idle_s=None if arguments.forever else IDLE_S)


def _version(node: Node, _: argparse.Namespace) -> tuple[str, int]:
    lines = [f"weave command {VERSION}"]
    answers = ask(node, "gossip")
    if answers.gossip:
        lines.append(f"weave {answers.gossip.version}")
    return "\n".join(lines), 0


def make_parser() -> tuple[argparse.ArgumentParser, Any]:
    """The parser, and its action that holds the commands."""
    parser = StrictParser(
        prog="weave",
        description="Show and control the pod network of this node.",
        formatter_class=GroupedHelp,
    )
    parser.add_argument("--version", action="version", version=f"weave {VERSION}")
    default = os.environ.get("WEAVE_RUN_DIR", "").rstrip("\r\n") or RUN_DIR
    parser.add_argument(
        "--run-dir",
        type=Path,
        default=Path(default),
        metavar="DIR",
        help=f"folder with the sockets of the services (WEAVE_RUN_DIR, default {RUN_DIR})",
    )
    verbs = parser.add_subparsers(
        title="commands", required=True, dest="command", metavar="COMMAND"
    )
    add_help(parser, verbs)
    _add_questions(verbs)
    _add_why(verbs)
    _add_flows(verbs)
    _add_web(verbs)
    add_policy(verbs)
    add_migration(verbs)
    add_actions(verbs)
    add_dns_verbs(verbs)
    return parser, verbs


def _add_questions(verbs: Any) -> None:
    shown = add_verb(verbs, "status", show_status, "show the state of services, mesh and addresses")
    parts = list(filter(None, PARTS))
    part = shown.add_argument(
        "what", nargs="?", metavar="PART", help=f"one part in detail: {', '.join(parts)}"
    )
    offer_words(part, parts)
    watching.offer(shown, show_status)
    reported = add_verb(verbs, "report", _report, "show everything as JSON, or in another format")
    form = reported.add_mutually_exclusive_group()
    form.add_argument(
        "-f",
        "--format",
        metavar="TEMPLATE",
        help="only some values, for example '{{range .Router.Peers}}{{.NickName}} {{end}}'",
    )
    form.add_argument(
        "-o",
        "--output",
        choices=FORMATS,
        default="json",
        help="json (default), yaml, or wide: a table with one line for each node",
    )
    watching.offer(reported, _report)
    ps = add_verb(verbs, "ps", containers.ps, "list containers and their addresses")
    ps.add_argument("ids", nargs="*", metavar="ID", help="names, or ids, also shortened")
    for each in (shown, ps):
        each.add_argument(
            "-o",
            "--output",
            choices=("text", "json"),
            default="text",
            help="text (default), or json",
        )
    add_verb(verbs, "version", _version, "show the versions of the command and of the node")
    completed = add_verb(
        verbs,
        "completion",
        lambda _, a: (completion(make_parser()[0], a.shell), 0),
        "print a script for the shell that completes the words of this command",
    )
    completed.add_argument("shell", choices=SHELLS)


def _add_why(verbs: Any) -> None:
    asked = add_verb(
        verbs,
        "why",
        lambda n, a: why(
            n, a.source, a.destination, a.port, is_live=a.live, run_dir=a.run_dir, is_final=a.here
        ),
        "find out why a connection fails; this opens a test connection to a TCP port. "
        "Exit status 0: no fault, 1: a fault, 2: no answer",
        is_long=True,
    )
    ends = "namespace/pod, a container, an address, a node, or outside"
    asked.add_argument("source", metavar="FROM", help=ends)
    asked.add_argument(
        "destination", metavar="TO", help=f"{ends}; or a domain name or multicast group"
    )
    asked.add_argument(
        "port", metavar="PORT[/PROTOCOL]", nargs="?", default="", help="TCP by default; none: ICMP"
    )
    asked.add_argument(
        "--live",
        action="store_true",
        help="also show each nftables chain that the test packets meet, on both nodes",
    )
    asked.add_argument("--here", action="store_true", help="do not pass the question on")
    add_verb(
        verbs,
        "verify",
        lambda n, _: verify(n),
        "compare the kernel with what the services say; changes nothing. "
        "Exit status 0: equal, 1: differences, 2: not compared",
        is_long=True,
    )


def _add_flows(verbs: Any) -> None:
    shown = add_verb(
        verbs,
        "flows",
        flows.flows,
        "list the connections of this node's pods, with the policies that allow or block them",
    )
    shown.add_argument(
        "-f", "--follow", action="store_true", help="print new connections instead of open ones"
    )
    shown.add_argument(
        "--pod", default="", metavar="NAMESPACE/NAME", help="only connections of this pod"
    )
    shown.add_argument("-n", "--namespace", default="", help="only connections of its pods")
    shown.add_argument("-A", "--all-namespaces", action="store_true", help="the default")
    shown.add_argument(
        "--since", type=duration, metavar="TIME", help="from the record, by workload: 30m, 1h, 7d"
    )
    shown.add_argument("--dropped", action="store_true", help="only blocked connections")
    shown.add_argument(
        "-o",
        "--output",
        choices=(*flows.FORMATS, RAW),
        default="text",
        help=f"text (default), json: one object on each line, or {RAW}: as the node has it",
    )


def _add_web(verbs: Any) -> None:
    shown = add_verb(
        verbs,
        "web",
        _web,
        "show the cluster on a web page. Only this machine can open it",
    )
    shown.add_argument(
        "--port", type=int, default=PORT, metavar="PORT", help=f"on 127.0.0.1 (default {PORT})"
    )
    shown.add_argument(
        "--node",
        metavar="HOST[:PORT]",
        help="ask any node of a cluster that serves remote clients, from any machine",
    )
    shown.add_argument(
        "--certificates",
        metavar="FOLDER",
        help="tls.crt and tls.key of a remote client, and ca.crt (with --node)",
    )
    shown.add_argument(
        "--forever", action="store_true", help="do not exit after an hour without a browser"
    )
