"""Commands and options of Weave Net that do not exist here, and their replacements."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from weave_cli.console.failure import Unusable

_PAGE = "docs/from-weave-net.md"
_SERVICES = "`weave launch` and `weave stop` start and stop all services"
_DOCKER = f"there is no Docker proxy; use `docker run --network weave`; see {_PAGE}"
_DNS = "/etc/hosts is not changed; use `weave dns-add`; see docs/containers.md"
_BRIDGE = f"pods are connected by routes, not by a bridge; see {_PAGE}"
_COMMANDS = {
    "launch-router": _SERVICES,
    "launch-proxy": _DOCKER,
    "launch-plugin": _DOCKER,
    "start": f"start the container yourself, then `weave attach CONTAINER`; see {_PAGE}",
    "restart": f"restart the container yourself, then `weave attach CONTAINER`; see {_PAGE}",
    "stop-router": _SERVICES,
    "stop-proxy": _DOCKER,
    "stop-plugin": _DOCKER,
    "setup": "no setup is needed: each service creates what it needs when it starts",
    "setup-cni": "no setup is needed: cni-shim installs the plugin and its configuration",
    "run": f"start the container yourself, then `weave attach CONTAINER`; see {_PAGE}",
    "env": _DOCKER,
    "config": _DOCKER,
    "docker-tls-args": _DOCKER,
    "attach-bridge": _BRIDGE,
    "bridge-type": _BRIDGE,
    "docker-bridge-ip": _BRIDGE,
    "--local": "every command is about this node; remove the option",
}
_OPTIONS = {
    ("expose", "--without-masquerade"): "traffic inside the range is never masqueraded",
    ("expose", ""): "no address is needed: the node already has one, and `weave expose` prints it",
    ("expose", "-h"): "use `weave dns-add weave:expose -h NAME`",
    ("hide", ""): "no address is needed: the node has one, and `weave hide` prints it",
    ("attach", "--without-dns"): "run `weave dns-remove CONTAINER` afterwards",
    ("attach", "--rewrite-hosts"): _DNS,
    ("attach", "--add-host"): _DNS,
    ("detach", ""): "give one container and no address: the whole interface is removed",
    ("attach", "--no-multicast-route"): "remove the option: multicast follows the default route",
}


def refuse_command(words: Sequence[str], known: Collection[str]) -> None:
    """Raises Unusable if the first word is a command of Weave Net only, or no command at all."""
    if not words:
        return
    if instead := _COMMANDS.get(words[0]):
        raise Unusable(f"weave {words[0]}: {instead}")
    if not words[0].startswith("-") and words[0] not in known:
        raise Unusable(f"weave {words[0]}: unknown command; `weave help` lists all")
    # In Weave Net, `expose -h NAME` sets a name in weaveDNS. Here -h alone asks for help.
    if words[0] == "expose" and "-h" in words[1:-1]:
        refuse_options("expose", ["-h"])


def refuse_options(command: str, unknown: Sequence[str]) -> None:
    """Raises Unusable with the replacement of the first unknown option or argument."""
    word = unknown[0].partition("=")[0]
    instead = _OPTIONS.get((command, word))
    if instead is None and not word.startswith("-"):
        instead = _OPTIONS.get((command, ""))
    if instead is None:
        raise Unusable(f"weave {command}: unknown argument {word}; see `weave {command} --help`")
    raise Unusable(f"weave {command}: {word}: {instead}")
