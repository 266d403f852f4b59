"""The words of `weave launch` and `weave stop`. The other modules need Linux, and load late."""

from __future__ import annotations

import argparse
import contextlib
import os
import sys
from collections.abc import Container, Mapping
from pathlib import Path
from typing import Any

from weave_cli.console.failure import Unusable
from weave_cli.console.verbs import add_verb
from weave_cli.launch import settings
from weave_client import RUN_DIR, Node
from weave_runtime.configuration.variable_names import SECRETS
from weave_runtime.configuration.variables import warnings

# Each option sets one variable of the services, which check its value.
_SECRET = "WEAVE_PASSWORD"  # noqa: S105 - its name
_OPTIONS = (
    ("--password", "WEAVE_PASSWORD", "SECRET", "the secret of all hosts; it turns encryption on"),
    ("--ipalloc-range", "IPALLOC_RANGE", "CIDR", "addresses of containers; default 10.32.0.0/12"),
    ("--ipalloc-default-subnet", "IPALLOC_DEFAULT_SUBNET", "CIDR", "subnet of ordinary containers"),
    ("--ipalloc-init", "IPALLOC_INIT", "MODE", "consensus=COUNT, seed=NAME,... or observer"),
    ("--trusted-subnets", "WEAVE_TRUSTED_SUBNETS", "CIDR,...", "hosts that need no encryption"),
    ("--name", "WEAVE_NAME", "MAC", "peer name"),
    ("--nickname", "WEAVE_NICKNAME", "NAME", "readable name; default: that of the host"),
    ("--host", "WEAVE_HOST", "ADDRESS", "address where the mesh listens"),
    ("--port", "WEAVE_BASE_PORT", "PORT", "base port of all hosts; default 6783"),
    ("--mtu", "WEAVE_MTU", "BYTES", "MTU of containers"),
    ("--conn-limit", "CONN_LIMIT", "COUNT", "maximum number of mesh links"),
    ("--dns-domain", "WEAVE_DNS_DOMAIN", "DOMAIN", "domain of containers; default weave.local"),
    ("--status-addr", "WEAVE_STATUS_HTTP_ADDR", "HOST:PORT", "address of the read-only HTTP"),
    ("--metrics-addr", "WEAVE_METRICS_ADDR", "HOST:PORT", "address for Prometheus"),
    ("--log-level", "WEAVE_LOG_LEVEL", "LEVEL", "debug, info, warning or error"),
)
# Linux starts no program with a variable of 128 KiB, including its name.
_MAX_BYTES = 131_000
# The services take several values in each of these.
_LISTS = ("--ipalloc-range", "--ipalloc-default-subnet", "--trusted-subnets")
_SWITCHES = (
    ("--no-dns", "WEAVE_DNS", "false", "serve no names"),
    ("--no-docker", "WEAVE_DOCKER", "false", "create no network in Docker"),
    ("--no-discovery", "WEAVE_NO_DISCOVERY", "true", "dial only the given peers"),
    ("--resume", "WEAVE_RESUME", "true", "keep the peers of `weave connect` across restarts"),
)


def add_launch(verbs: Any) -> None:
    """Adds both commands."""
    add_verb(verbs, "stop", run, "stop the services that `weave launch` started", is_long=True)
    parser = add_verb(verbs, "launch", run, "start the services on a host without Kubernetes")
    parser.epilog = (
        "A first launch without peers and without a secret creates a secret."
        " Options, peers and variables of the services are kept for the next launch."
    )
    # The error about an ambiguous `--pass=SECRET` would show the secret.
    parser.allow_abbrev = False
    add = parser.add_argument
    add("peers", nargs="*", metavar="PEER", help="another host, as HOST[:PORT]")
    add("--foreground", action="store_true", help="run the services as children, without systemd")
    add("--adopt", action="store_true", help="replace Weave Net; containers keep their addresses")
    add("--dry-run", action="store_true", help="only check the options and this host")
    add("--password-file", type=Path, metavar="FILE", help="read the secret from this file")
    add("--open-mesh", action="store_true", help="run without a secret, so that any host can join")
    for flag, variable, value, text in _OPTIONS:
        if flag in _LISTS:
            repeats = f"{text}; can be repeated ({variable})"
            add(flag, dest=variable, metavar=value, action="append", help=repeats)
        else:
            add(flag, dest=variable, metavar=value, help=f"{text} ({variable})")
    for flag, variable, value, text in _SWITCHES:
        add(flag, dest=variable, action="store_const", const=value, help=f"{text} ({variable})")
    add("--unset", action="append", default=[], metavar="VARIABLE", help="forget a kept value")


def variables(
    arguments: argparse.Namespace, environ: Mapping[str, str], kept: Mapping[str, str]
) -> dict[str, str]:
    """Options have priority over the environment, and that over kept values. Raises Unusable."""
    typed = _typed(arguments)
    if cancelled := sorted(typed.keys() & arguments.unset):
        raise Unusable(f"with `--unset {cancelled[0]}`, the value that you give it has no effect")
    given = {
        name: text
        for name, text in settings.as_read(environ).items()
        if settings.is_option(name) and _is_given(name, text)
    } | typed
    _check_texts(given, arguments.unset)
    for name in {*arguments.unset} - {*kept, *given}:
        if not settings.is_option(name) or any(warnings({name: ""})):
            raise Unusable(f"--unset takes the name of a variable, as in {settings.FILE}")
    peers = {"KUBE_PEERS", "WEAVE_RESUME"}
    if peers & given.keys():
        kept = {name: text for name, text in kept.items() if name not in peers}
    merged = {**settings.as_read(kept), **given}
    wanted = {name: text for name, text in merged.items() if name not in arguments.unset}
    # A wrong value is left to the service, whose error says more.
    with contextlib.suppress(ValueError):
        if "WEAVE_DNS_DOMAIN" in typed and not settings.is_on(wanted, "WEAVE_DNS"):
            raise Unusable(
                "--dns-domain has no effect without names: omit it, or run without --no-dns"
                " and with `--unset WEAVE_DNS`"
            )
    return wanted


def _typed(arguments: argparse.Namespace) -> dict[str, str]:
    """The variables that the words of the command set."""
    typed = {}
    for flag, name, *_ in (*_OPTIONS, *_SWITCHES):
        if (value := getattr(arguments, name)) is None:
            continue
        texts = [each.rstrip("\r\n") for each in (value if flag in _LISTS else [value])]
        if not all(each.strip(", ") if flag in _LISTS else each for each in texts):
            raise Unusable(f"{flag} is empty; `--unset {name}` removes a former value")
        typed[name] = ",".join(texts)
    if path := arguments.password_file:
        if _SECRET in typed:
            raise Unusable("--password has no effect beside --password-file: give one of them")
        typed[_SECRET] = _read_secret(path)
    if not all(each.strip() for each in arguments.peers):
        raise Unusable("the name of a peer is empty")
    if arguments.peers:
        typed["KUBE_PEERS"] = " ".join(arguments.peers)
    return typed


def _read_secret(path: Path) -> str:
    # It may be endless, like /dev/urandom.
    with path.open("rb") as file:
        content = file.read(_MAX_BYTES + 1)
    if len(content) > _MAX_BYTES:
        raise Unusable(f"--password-file: {path} has more than {_MAX_BYTES} bytes")
    if not (secret := os.fsdecode(content).rstrip("\r\n")):
        raise Unusable(f"--password-file: {path} is empty")
    return secret


def _is_given(name: str, text: str) -> bool:
    """An empty secret counts, so that it is refused. A former one is empty after a rotation."""
    return name == _SECRET or bool(text.strip() if name in SECRETS else text)


def _check_texts(given: Mapping[str, str], unset: Container[str]) -> None:
    for name, text in given.items():
        if "\0" in text or text.encode(errors="replace").decode() != text:
            raise Unusable(f"{name} must be text in UTF-8")
        if len(text.encode()) > _MAX_BYTES:
            raise Unusable(f"{name} has more than {_MAX_BYTES} bytes")
        if name == _SECRET and name not in unset and not text.strip():
            raise Unusable(f"{name} is empty: give a secret, or remove the variable")


def is_launched(arguments: argparse.Namespace) -> bool:
    """Whether the command is about services that `weave launch` has set up."""
    return arguments.run_dir == Path(RUN_DIR) and os.access(settings.FILE, os.F_OK)


def run(_: Node, arguments: argparse.Namespace) -> tuple[str, int]:
    """Runs `launch`, `stop`, or the `reset` of a launched host."""
    if not sys.platform.startswith("linux"):
        raise Unusable(f"weave {arguments.command}: the services need Linux")
    if arguments.run_dir != Path(RUN_DIR):
        raise Unusable(f"weave {arguments.command} works only with the run directory {RUN_DIR}")
    if os.geteuid():
        raise Unusable(f"weave {arguments.command} needs root")
    from weave_cli.launch import command

    with command.plain_errors():
        if arguments.command == "launch":
            wanted = variables(arguments, os.environ, settings.load())
            said = command.launch(
                wanted,
                adopts=arguments.adopt,
                in_foreground=arguments.foreground,
                is_dry_run=arguments.dry_run,
                wants_open=arguments.open_mesh,
            )
            return said, 0
        if arguments.command == "reset":
            command.continue_with("reset", *["--force"] * arguments.force)
        command.stop()
    return "", 0
