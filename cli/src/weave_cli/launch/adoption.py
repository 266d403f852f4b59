"""`weave launch --adopt`: replaces Weave Net below its running containers.

Their addresses are on the disk before the first change, and until they are in use again. So the
next `weave launch` continues after an interruption.
"""

from __future__ import annotations

import re
import time
from pathlib import Path

import grpc
import msgspec

from weave.ipam.v1 import ipam_pb2
from weave.types.v1 import types_pb2
from weave_cli import attaching, terminal
from weave_cli.failure import Failure
from weave_cli.launch import old_host, service, settings
from weave_cli.launch.old_host import Container, Survey
from weave_cli.launch.programs import listing, run
from weave_client import Node, ServiceError, errors_of
from weave_model.attachment import NODE_CONTAINER_ID

FILE = settings.FOLDER / "adoption-1.json"
# The router takes one address for each of these.
OWN_INTERFACES = ("weave", "weave-groups")
_CLAIM_S = 10.0
_READY_S = 60.0


def load(path: Path = FILE) -> Survey | None:
    """The adoption that has begun."""
    try:
        return msgspec.convert(settings.load(path) or None, Survey | None)
    except msgspec.ValidationError as error:
        raise Failure(f"{path} is damaged: {error}") from error


def is_before_start() -> bool:
    """Whether an adoption has begun, and devices of Weave Net may still exist."""
    survey = load()
    return survey is not None and not survey.is_removed


def save(survey: Survey) -> None:
    """Keeps the containers of an earlier try, which may have disconnected them."""
    if earlier := load():
        # One that was found again may have another address by now.
        found = survey.containers.values()
        absent = {key: each for key, each in earlier.containers.items() if each not in found}
        survey.containers = absent | survey.containers
    _write(survey)


def remove_weave_net() -> None:
    """Stops it, and deletes its devices and rules. Does nothing without an adoption."""
    if (survey := load()) is None or survey.is_removed:
        return
    is_in_docker = _runs("weave")
    if not is_in_docker:
        _require_stopped()
    # Docker needs the old plugin for this.
    for network in listing("docker", "network", "inspect", "weave"):
        for container in network["Containers"]:
            run("docker", "network", "disconnect", "--force", "weave", container)
        run("docker", "network", "rm", "weave")
    if is_in_docker:
        run("docker", "update", "--restart=no", "weave")
        run("docker", "stop", "weave")
        _require_stopped()
    run(*service.PYTHON, "weave_router.migration.weave_net")
    # Otherwise the router would take addresses for itself that containers of any host have.
    settings.HOLD.touch()
    survey.is_removed = True
    _write(survey)


def attach(node: Node) -> None:
    """Gives each container its address back. Does nothing without an adoption."""
    if (survey := load()) is None:
        return
    if settings.HOLD.exists():
        for interface in OWN_INTERFACES:
            key = types_pb2.AttachmentKey(
                network="weave", container_id=NODE_CONTAINER_ID, interface=interface
            )
            if not any(_claim(node, key, address) for address in survey.spare):
                raise Failure(f"no address in the list `spare` of {FILE} is free for this host")
        settings.HOLD.unlink()
    failures, deadline = {}, time.monotonic() + _READY_S
    while survey.containers:
        for address, container in list(survey.containers.items()):
            try:
                outcome = _attach(node, address, container, survey.name_server)
            except (Failure, ServiceError, OSError) as error:
                failures[address] = f"{address} {container.target}: {error}"
                continue
            terminal.say(f"{outcome}: {address} {container.target}")
            del survey.containers[address]
            _write(survey)
        if survey.containers and time.monotonic() > deadline:
            lines = [failures[address] for address in survey.containers]
            raise Failure("\n  ".join(["not adopted; the next launch tries again:", *lines]))
        time.sleep(0.5)
    FILE.unlink()


def _claim(node: Node, key: types_pb2.AttachmentKey, address: str) -> bool:
    """False: the address is taken. Waits for the ring, however long the other hosts need."""
    request = ipam_pb2.ClaimRequest(key=key, addresses=[f"{address}/32"])
    while True:
        try:
            with errors_of("ipam"):
                node.ipam.Claim(request, timeout=_CLAIM_S)
            return True
        except ServiceError as error:
            if error.code is grpc.StatusCode.FAILED_PRECONDITION:
                return False
            if error.code not in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED):
                raise
            terminal.say(f"waiting for the other hosts: {error}")
            time.sleep(1)


def _attach(node: Node, address: str, container: Container, name_server: str) -> str:
    target = container.target
    if not container.interface:
        if not run("docker", "ps", "--all", "--quiet", f"--filter=id={target}"):
            return "gone"
        networks = listing("docker", "network", "inspect", "weave")
        if not any(target in each["Containers"] for each in networks):
            run("docker", "network", "connect", "--ip", address, "weave", target)
        return "adopted"
    if old_host.identity(container.namespace) != container.identity:
        return "gone"
    attaching.attach(node, [address, target], container.interface)
    for each in listing("docker", "container", "inspect", target) if name_server else ():
        # In place, because the file is mounted in the container.
        path, old = Path(each["ResolvConfPath"]), rf"(?m)^nameserver {re.escape(name_server)}$"
        path.write_text(re.sub(old, "nameserver 169.254.1.1", path.read_text()))
    return "adopted"


def _runs(name: str) -> bool:
    return any(each["State"]["Running"] for each in listing("docker", "container", "inspect", name))


def _require_stopped() -> None:
    if old_host.ask("report"):
        raise Failure("the addresses are saved: now stop Weave Net's router, and launch again")


def _write(survey: Survey) -> None:
    settings.save(msgspec.to_builtins(survey), FILE)
