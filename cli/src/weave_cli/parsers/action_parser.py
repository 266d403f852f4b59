"""The words of the commands that change something."""

from __future__ import annotations

import argparse
import time
from typing import Any

from weave_cli.actions import attaching, commands, encryption, host, leftovers
from weave_cli.console.verbs import add_verb
from weave_cli.diagnosis.status.status_parts import show_status
from weave_cli.launch import parser as launch
from weave_client import Node

_SOCKETS_S = 30.0


def _prime(node: Node, arguments: argparse.Namespace) -> tuple[str, int]:
    # It often follows the start of the services.
    needed, deadline = {"gossip", "ipam", "router", "cni"}, time.monotonic() + _SOCKETS_S
    while needed - {*leftovers.running(arguments.run_dir)} and time.monotonic() < deadline:
        time.sleep(0.1)
    return commands.prime(node), 0


def _reset(node: Node, arguments: argparse.Namespace) -> tuple[str, int]:
    if launch.is_launched(arguments) and not arguments.files:
        return launch.run(node, arguments)
    if arguments.files:
        return leftovers.remove(leftovers.Places(arguments.run_dir), force=arguments.force), 0
    return commands.reset(node, force=arguments.force), 0


def add_actions(verbs: Any) -> None:
    """Adds the commands that change the node or the mesh."""
    launch.add_launch(verbs)
    connect = add_verb(
        verbs,
        "connect",
        lambda n, a: (commands.connect(n, a.targets, replace=a.replace), 0),
        "connect to more peers",
    )
    connect.add_argument("--replace", action="store_true", help="forget all other peers")
    forget = add_verb(
        verbs,
        "forget",
        lambda n, a: (commands.forget(n, a.targets), 0),
        "stop connecting to peers",
    )
    for parser in (connect, forget):
        parser.add_argument("targets", nargs="+", metavar="HOST[:PORT]")
    add_verb(
        verbs,
        "prime",
        _prime,
        "wait until pods can get addresses",
        is_long=True,
    )
    rmpeer = add_verb(
        verbs,
        "rmpeer",
        lambda n, a: (commands.rmpeer(n, a.peers, force=a.force), 0),
        "take over the addresses of peers that are gone permanently",
        is_long=True,
    )
    rmpeer.add_argument(
        "--force",
        action="store_true",
        help="remove all other unreachable peers as well",
    )
    rmpeer.add_argument("peers", nargs="+", metavar="NAME")
    ipam = add_verb(
        verbs,
        "ipam",
        lambda n, a: commands.check_ipam(n, repair=a.repair),
        "find leaked and conflicting addresses",
        is_long=True,
    )
    ipam.add_argument("what", choices=["check"])
    ipam.add_argument(
        "--repair", action="store_true", help="free addresses that are certainly unused"
    )
    reset = add_verb(
        verbs,
        "reset",
        _reset,
        "hand the addresses of this node to other peers, and remove its network configuration",
        is_long=True,
    )
    reset.add_argument(
        "--files",
        action="store_true",
        help="without `weave launch`, after the services have stopped: remove their files",
    )
    reset.add_argument("--force", action="store_true", help="continue after a step that fails")
    attach = add_verb(
        verbs,
        "attach",
        lambda n, a: host.announce(n, attaching.attach(n, a.words, a.interface)),
        "add an interface to a running container or network namespace",
    )
    attach.add_argument(
        "words",
        nargs="+",
        metavar="[ADDRESS...] CONTAINER",
        help="addresses or net:SUBNET (optional), then a container, a process id, or a namespace",
    )
    detach = add_verb(
        verbs,
        "detach",
        lambda n, a: host.announce(n, attaching.detach(n, a.target, a.interface)),
        "remove the interface that `weave attach` added",
    )
    detach.add_argument("target", metavar="CONTAINER")
    for parser in (attach, detach):
        parser.add_argument(
            "--interface",
            default=attaching.INTERFACE,
            metavar="NAME",
            help=f"name of the interface in the container (default {attaching.INTERFACE})",
        )
    _add_encryption(verbs)
    _add_fast_path(verbs)
    add_verb(verbs, "expose", lambda n, _: (commands.expose(n), 0), "let the host reach pods")
    add_verb(verbs, "hide", lambda n, _: (commands.hide(n), 0), "keep the host from reaching pods")


def _add_fast_path(verbs: Any) -> None:
    parser = verbs.add_parser("fastpath", help="show the fast path of this node, or switch it")
    actions = parser.add_subparsers(required=True, metavar="ACTION")
    shown = add_verb(actions, "status", show_status, "show whether packets use the fast path")
    shown.set_defaults(what="fastpath")
    for word, text in (
        ("on", "turn it on"),
        ("off", "turn it off until the router restarts"),
    ):
        switch = add_verb(
            actions, word, lambda n, a: (commands.switch_fast_path(n, on=a.on), 0), text
        )
        switch.set_defaults(on=word == "on")


def _add_encryption(verbs: Any) -> None:
    parser = verbs.add_parser("encryption", help="show or change the encryption between nodes")
    actions = parser.add_subparsers(required=True, metavar="ACTION")
    shown = add_verb(actions, "status", show_status, "show which nodes encrypt packets of pods")
    shown.set_defaults(what="encryption")
    changed = add_verb(
        actions,
        "set",
        lambda n, a: (encryption.choose(n, a.mode), 0),
        "choose the mode of all nodes",
    )
    changed.add_argument("mode", choices=encryption.CHOICES)
    add_verb(
        actions,
        "rotate-keys",
        lambda n, _: (encryption.rotate_keys(n), 0),
        "give all nodes new keys without losing a packet",
    )
