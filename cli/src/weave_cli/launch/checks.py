"""What must be true before a launch changes the host. Each check raises Failure."""

from __future__ import annotations

import ctypes
import shutil
import socket
import subprocess
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from weave_cli.actions import leftovers
from weave_cli.console import terminal
from weave_cli.console.failure import Failure, Unusable
from weave_cli.launch import service, settings, units
from weave_cli.launch.programs import listing
from weave_cli.sources.answers import ask
from weave_client import RUN_DIR, Node
from weave_model.footprint import VARIABLE, Footprint
from weave_model.prefix import Prefix, overlap
from weave_model.usable import DEFAULT_RANGE
from weave_model.version import OLDEST_LIVE, VERSION, is_too_old
from weave_runtime import compiled

_NFTABLES = "libnftables.so.1"
# The library does not tell its version. This function came with 1.0.2; 0.9.8 crashes the router.
_SINCE_NFTABLES_1_0_2 = "nft_ctx_get_optimize"


def installation(variables: Mapping[str, str]) -> None:
    """Names all missing parts, with Debian's packages for them."""
    libraries = {_NFTABLES: "libnftables1"}
    parts = dict.fromkeys(("weave-net", "sleeve.so", "copier.so"), "gcc libc6-dev libssl-dev make")
    if settings.choice(variables, "WEAVE_FAST_PATH") == "auto":
        libraries["libbpf.so.1"] = "libbpf1"
        parts["flow_cache.o"] = "clang libbpf-dev make"
    unbuilt = {name: tools for name, tools in parts.items() if not compiled.find(name).exists()}
    if "copier.so" not in unbuilt:
        libraries[str(compiled.find("copier.so"))] = "libssl3"
    missing = {f"{name} was not compiled for this host": tools for name, tools in unbuilt.items()}
    for library, package in libraries.items():
        try:
            ctypes.CDLL(library)
        except OSError as error:
            missing[str(error)] = package
    if not shutil.which("ip"):
        missing["the command ip is missing"] = "iproute2"
    if missing:
        packages = " ".join(sorted(set(" ".join(missing.values()).split())))
        lines = [*missing, f"on Debian and Ubuntu, run: apt-get install {packages}"]
        if unbuilt:
            lines.append("then, in the sources: pip install --force-reinstall --no-deps .")
        raise Failure("\n  ".join(["this install cannot run a node:", *lines]))
    if not hasattr(ctypes.CDLL(_NFTABLES), _SINCE_NFTABLES_1_0_2):
        raise Failure(
            "libnftables is too old: a node needs 1.0.2 or later, as in Debian 12 and Ubuntu 22.04"
        )


def kernel() -> None:
    """It has the options that the router needs. If they cannot be tested, the launch goes on."""
    argv = [*service.PYTHON, "weave_router.kernel_check", "--no-policies"]
    done = subprocess.run(
        argv, env=settings.environment({}), capture_output=True, text=True, check=False
    )
    if done.returncode == 1:
        raise Failure(done.stderr.strip())


def no_other_owner(*, ours_run: bool) -> None:
    """Neither the chart nor units that were written by hand have this host."""
    if enabled := sorted(path.name for path in units.FOLDER.glob("*.wants/weave-net[@-]*")):
        raise Failure(
            f"other units run weave-net here; first: systemctl disable --now {' '.join(enabled)}"
        )
    # Only the chart gives each service a user. This also finds an agent that is down.
    if any(path.stat().st_uid for path in (settings.FOLDER.parent / "gossip").glob("*")):
        raise Failure("the chart of weave-net has this node (/var/lib/weave): uninstall it first")
    if not ours_run and (found := leftovers.running(Path(RUN_DIR))):
        raise Failure(f"already running, but not by `weave launch`: {', '.join(found)}")


def skips_no_release() -> None:
    """The running services are not too old for a live upgrade."""
    with Node(RUN_DIR) as node:
        running = ask(node, "gossip", brief=("gossip",), without_peers=True).gossip
    if running and is_too_old(running.version):
        raise Failure(
            f"the services run {running.version}, which is too old for a live upgrade to {VERSION}."
            f" Upgrade all hosts to {OLDEST_LIVE} first: install it, and run its `weave launch`"
        )


def options(variables: Mapping[str, str]) -> None:
    """Each service accepts the variables."""

    def complaint(name: str) -> str:
        argv = [*service.program(name), "--check-options"]
        environment = settings.environment(variables, name)
        done = subprocess.run(argv, env=environment, capture_output=True, text=True, check=False)
        if name == "gossip" and done.stdout:
            terminal.warn(done.stdout.rstrip())
        said = done.stderr.strip() or f"{name} ended with status {done.returncode}"
        return said.removeprefix(f"python -m {argv[-2]}: ") if done.returncode else ""

    with ThreadPoolExecutor() as pool:
        if text := next(filter(None, pool.map(complaint, (*service.FOLDERS, "http"))), ""):
            raise Unusable(text)


def change(kept: Mapping[str, str], variables: Mapping[str, str]) -> None:
    """The state of a launched host fits the new variables."""
    if _footprint(kept) != _footprint(variables):
        raise Failure(f"this host uses port {_footprint(kept).port}; another needs `weave reset`")
    if not overlap(ranges(kept), ranges(variables)):
        raise Failure(f"this host uses the range {ranges(kept)[0]}; another needs `weave reset`")


def free_ports(variables: Mapping[str, str]) -> None:
    """No other program listens where the mesh will."""
    port = int(variables.get("WEAVE_MESH_PORT") or _footprint(variables).port)
    try:
        socket.create_server(("", port)).close()
    except OSError as error:
        raise Failure(
            f"TCP port {port}: {error.strerror}; if Weave Net runs here, add --adopt"
        ) from error


def free_range(variables: Mapping[str, str]) -> None:
    """No other network of the host is in the range. A wider route is none, unless the host's own
    address on it is in the range."""
    for each in ranges(variables):
        for route in listing("ip", "-j", f"-{int(each.family)}", "route"):
            device = route.get("dev", "weave")
            if route["dst"] == "default" or device.startswith(("weave", "vethwe", "vxlan")):
                continue
            other = Prefix.parse(route["dst"])
            own = Prefix.parse(route["prefsrc"]) if "prefsrc" in route else other
            if each.contains(other) or (other.contains(each) and each.contains(own)):
                raise Failure(
                    f"the range {each} overlaps the route to {other} on {device}:"
                    " choose another --ipalloc-range for all hosts"
                )


def ranges(variables: Mapping[str, str], name: str = "IPALLOC_RANGE") -> list[Prefix]:
    """The prefixes in a checked variable."""
    words = variables.get(name, "").replace(",", " ").split()
    return [Prefix.parse(word) for word in words] or [DEFAULT_RANGE]


def _footprint(variables: Mapping[str, str]) -> Footprint:
    return Footprint.parse(variables.get(VARIABLE, ""))
