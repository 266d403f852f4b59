"""The words of `weave policy`."""

from __future__ import annotations

from typing import Any

from weave_cli.console.completion import offer_files
from weave_cli.console.verbs import add_verb
from weave_cli.policies import breaking, dry_run, policy, staged
from weave_cli.policies.flows import FORMATS
from weave_cli.policies.record.listing import RAW


def add_policy(verbs: Any) -> None:
    """Adds `weave policy` with its questions."""
    parser = verbs.add_parser("policy", help="show what network policies allow and block")
    questions = parser.add_subparsers(required=True, metavar="QUESTION")
    explained = add_verb(
        questions,
        "explain",
        lambda n, a: policy.explain(n, a.source, a.destination, a.port),
        "show whether a connection is allowed, and which policy decides",
    )
    explained.add_argument("source", metavar="FROM", help="namespace/pod, an address, or outside")
    explained.add_argument(
        "destination", metavar="TO", help="namespace/pod, an address, a domain name, or outside"
    )
    explained.add_argument(
        "port", metavar="PORT[/PROTOCOL]", nargs="?", default="", help="TCP by default; none: ICMP"
    )
    dropped = add_verb(
        questions,
        "drops",
        lambda n, a: policy.drops(n, follow=a.follow),
        "show the latest blocked connections, and what staged policies would block",
    )
    dropped.add_argument("-f", "--follow", action="store_true", help="also print new ones")
    listed = add_verb(
        questions,
        "staged",
        staged.staged,
        "list the domain names and other destinations that staged policies would block",
    )
    listed.add_argument(
        "-o", "--output", choices=FORMATS, default="text", help="text (default), or json"
    )
    add_verb(
        questions,
        "verify",
        lambda n, _: policy.verify(n),
        "check that the kernel has all policy rules, and repair it",
    )
    tried = add_verb(
        questions,
        "dry-run",
        dry_run.dry_run,
        "show which connections a new or changed policy would allow or deny; changes nothing. "
        "Exit status 0: none, 1: some, 2: the file cannot be used",
    )
    files = "a YAML or JSON file, or a folder; - for standard input"
    offer_files(tried.add_argument("file", nargs="*", metavar="FILE", help=files))
    offer_files(
        tried.add_argument(
            "-f", "--filename", action="append", default=[], metavar="FILE", help=files
        )
    )
    tried.add_argument("-R", "--recursive", action="store_true", help="also read subfolders")
    tried.add_argument(
        "-o",
        "--output",
        choices=("text", RAW),
        default="text",
        help=f"text (default), or {RAW}: JSON with the edges that would get another verdict",
    )
    tried.add_argument("--delete", action="store_true", help="as if the policies were deleted")
    tried.add_argument("--recorded", action="store_true", help=breaking.HELP)
    tried.add_argument(
        "-n", "--namespace", default="default", help="for policies without one (default: default)"
    )
    tried.add_argument(
        "--limit",
        type=int,
        default=20,
        metavar="N",
        help="maximum number of differences to list (20)",
    )
