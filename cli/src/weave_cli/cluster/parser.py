"""The words of `kubectl weave`."""

from __future__ import annotations

import argparse
from collections.abc import Callable
from functools import partial
from typing import Any

from weave_cli.cluster import check, questions, record, report, status, web
from weave_cli.cluster.agents import Agents
from weave_cli.cluster.cleanup import add_cleanup
from weave_cli.cluster.policy_writing import add_policy_writing
from weave_cli.cluster.switch import add_switch
from weave_cli.console.strict_parser import StrictParser
from weave_cli.migration.parser import add_migration
from weave_cli.policies import breaking, policy
from weave_cli.policies.flows import FORMATS
from weave_cli.policies.record.listing import duration
from weave_model.version import VERSION

_END = "[NAMESPACE/][KIND/]NAME of a pod or workload, a node, an address, or outside"
# The other global options of kubectl 1.35, which are only passed on.
_WITH_VALUE = (
    *("as-group", "as-uid", "as-user-extra", "cache-dir", "certificate-authority"),
    *("client-certificate", "client-key", "cluster", "kuberc", "log-flush-frequency", "password"),
    *("profile", "profile-output", "request-timeout", "server", "tls-server-name", "token"),
    *("user", "username", "v", "vmodule"),
)
_SHORT = {"server": ["-s"], "v": ["-v"]}
_SWITCHES = (
    *("disable-compression", "insecure-skip-tls-verify"),
    *("match-server-version", "warnings-as-errors"),
)


class _PassOn(argparse.Action):
    """Adds the option as one word to `kubectl_options`."""

    def __call__(self, _: Any, options: Any, value: Any, word: str | None = None) -> None:
        word = word if self.nargs == 0 else f"{self.option_strings[0]}={value}"
        options.kubectl_options = [*options.kubectl_options, word]


def _positive(word: str) -> int:
    if not word.isdecimal() or not 0 < int(word) < 1 << 16:
        raise argparse.ArgumentTypeError(f"{word!r} is not a number from 1 to 65535")
    return int(word)


def common_options() -> argparse.ArgumentParser:
    """As with kubectl, they may stand anywhere. So they are parsed first."""
    parser = argparse.ArgumentParser(prog="kubectl weave", add_help=False, allow_abbrev=False)
    text = "Those of `kubectl options` also work, such as --user and --request-timeout."
    add = parser.add_argument_group("options of all commands", text).add_argument
    pass_on = partial(
        add, action=_PassOn, dest="kubectl_options", default=[], help=argparse.SUPPRESS
    )
    for name in _WITH_VALUE:
        pass_on(f"--{name}", *_SHORT.get(name, ()))
    for name in _SWITCHES:
        # An optional value would take the next word.
        pass_on(f"--{name}", f"--{name}=true", f"--{name}=false", nargs=0)
    add("--kubeconfig", default="", metavar="FILE", help="as for kubectl")
    add("--context", default="", metavar="NAME", help="as for kubectl")
    add("--as", dest="user", default="", help="as for kubectl")
    add("-n", "--namespace", default="", help="of names, flows and policies, or for `check`")
    add("--weave-namespace", default="", metavar="NAME", help="of the agents (default: search)")
    add("--node", action="append", default=[], help="ask only this node; can be repeated")
    add("--parallel", type=_positive, default=16, metavar="N", help="kubectl calls at a time (16)")
    add("--timeout", type=_positive, default=60, metavar="SECONDS", help="to wait for a node (60)")
    return parser


def make_parser() -> argparse.ArgumentParser:
    """All commands but `migration` and `cleanup` have `ask`, which returns the exit status."""
    parser = StrictParser(
        prog="kubectl weave",
        description="Show and test the pod network of a cluster, with your Kubernetes rights.",
        epilog="Exit status 0: no fault, 1: a fault, 2: no answer or an incomplete one.",
        parents=[common_options()],
        allow_abbrev=False,
    )
    parser.add_argument("--version", action="version", version=f"kubectl weave {VERSION}")
    verbs = parser.add_subparsers(required=True, dest="command", metavar="COMMAND")
    add = _verb(verbs, "status", status.status, "show all nodes and their problems")
    add("part", nargs="?", metavar="PART", help="a part of `weave status`, such as connections")
    add("-o", "--output", choices=FORMATS, default="text")
    add = _connection(verbs, "why", "find out why a connection fails; TO can also be a Service")
    add("--live", action="store_true", help="show each chain that the packets meet")
    add = _verb(verbs, "flows", questions.flows, "list the connections of all pods")
    add("-f", "--follow", action="store_true", help="print new connections instead of open ones")
    add("--pod", default="", metavar="NAMESPACE/NAME", help="only connections of this pod")
    add("-A", "--all-namespaces", action="store_true", help="the default; it overrides -n")
    add("--since", type=duration, metavar="TIME", help="from the record, by workload: 30m, 1h, 7d")
    add("--dropped", action="store_true", help="only blocked connections")
    add("-o", "--output", choices=FORMATS, default="text")
    _add_policy(verbs)
    add = _verb(verbs, "web", web.web, "serve the web UI on this machine")
    add("--port", type=_positive, help="on 127.0.0.1 (default: a free one)")
    add_switch(add_migration(verbs), common_options())
    add = _verb(verbs, "check", check.check, "test the network with short-lived pods")
    add("--skip", action="append", default=[], choices=check.OPTIONAL, help="can be repeated")
    add("--patience", type=_positive, default=15, metavar="SECONDS", help="to retry a probe (15)")
    add = _verb(verbs, "report", report.report, "write an archive for a bug report")
    add("-o", "--output", metavar="FILE", help="a new file (default: weave-report-TIME.tar.gz)")
    add_cleanup(verbs, common_options())
    return parser


def _add_policy(verbs: Any) -> None:
    parser = verbs.add_parser("policy", help="show what network policies allow and block")
    verbs = parser.add_subparsers(required=True, metavar="QUESTION")
    _connection(verbs, "explain", "show whether a connection is allowed, and which policy decides")
    add = _verb(verbs, "drops", questions.drops, "show the latest blocked connections")
    add("-f", "--follow", action="store_true", help="also print new ones")
    text = "list the domain names and other destinations that staged policies would block"
    add = _verb(verbs, "staged", questions.staged, text)
    add("-o", "--output", choices=FORMATS, default="text")
    text = "check that each kernel has all policy rules, and repair it"
    _verb(verbs, "verify", lambda agents, _: questions.on_all(agents, policy.verify), text)
    add_policy_writing(partial(_verb, verbs))
    add = _verb(verbs, "dry-run", record.dry_run, "show what policies would change")
    add("files", nargs="*", metavar="FILE", help="YAML or JSON, a folder, or - for standard input")
    add("-f", "--filename", action="append", default=[], metavar="FILE", help="the same")
    add("-R", "--recursive", action="store_true", help="also read subfolders")
    add("--delete", action="store_true", help="as if the policies were deleted")
    add("--recorded", action="store_true", help=breaking.HELP)
    add("--limit", type=_positive, default=20, metavar="N", help="differences to list (20)")


def _connection(verbs: Any, name: str, text: str) -> Any:
    add = _verb(verbs, name, questions.connection, text)
    add("source", metavar="FROM", help=_END)
    add("destination", metavar="TO", help="the same, or a domain name")
    add("port", metavar="PORT[/PROTOCOL]", nargs="?", default="", help="TCP by default; none: ICMP")
    return add


def _verb(
    verbs: Any, name: str, ask: Callable[[Agents, argparse.Namespace], int], text: str
) -> Any:
    """Returns the function that adds an argument."""
    parser = verbs.add_parser(
        name, help=text, description=text, parents=[common_options()], allow_abbrev=False
    )
    parser.set_defaults(ask=ask)
    return parser.add_argument
