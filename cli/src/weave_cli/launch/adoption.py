"""`weave launch --adopt`: replaces Weave Net below its running containers.

Their addresses are on the disk before the first change, and until they are in use again. So the
next `weave launch` continues after an interruption.
"""

from __future__ import annotations

import contextlib
import re
import time
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, TypeVar

import grpc
import msgspec

from weave.host.v1 import host_pb2
from weave.ipam.v1 import ipam_pb2
from weave.types.v1 import types_pb2
from weave_cli.actions import attaching, host
from weave_cli.console import terminal
from weave_cli.console.failure import Failure
from weave_cli.launch import dockerd, old_host, old_networks, refusals, service, settings
from weave_cli.launch.old_host import Container, Name, Survey
from weave_cli.launch.old_networks import Member, Network
from weave_cli.launch.programs import listing, run
from weave_cli.launch.subnets import Subnets
from weave_client import ANSWER_TIMEOUT_S, Node, ServiceError, errors_of
from weave_model.attachment import NODE_CONTAINER_ID

FILE = settings.FOLDER / "adoption-1.json"
REST_FILE = settings.FOLDER / "adoption-rest-1.json"
# The router takes one address for each of these.
OWN_INTERFACES = ("weave", "weave-groups")
_CLAIM_S = 10.0
_READY_S = 60.0


class Rest(msgspec.Struct):
    """Docker's networks and the names. `default_subnet` is that of Weave Net."""

    networks: list[Network] = []
    names: list[Name] = []
    default_subnet: str = ""


_Record = TypeVar("_Record", Survey, Rest)


def load(path: Path = FILE) -> Survey | None:
    """The adoption that has begun."""
    return _load(path, Survey)


def is_before_start() -> bool:
    """Whether an adoption has begun, and devices of Weave Net may still exist."""
    survey = load()
    return survey is not None and not survey.is_removed


def inspect(report: Any, variables: Mapping[str, str]) -> tuple[Survey, Rest]:
    """Reads the host, and changes nothing. Without a `report`, the adoption has begun.

    Raises Failure with all that could not be adopted.
    """
    earlier = _load_rest()
    former = report["IPAM"]["DefaultSubnet"] if report else earlier.default_subnet
    subnets = Subnets(variables, former)
    uses_docker = settings.is_on(variables, "WEAVE_DOCKER")
    networks, obstacles = old_networks.read(subnets, uses_docker=uses_docker)
    # Weave Net's own `weave stop` removes a network that has only stopped containers.
    names = {each.name for each in networks}
    networks += [each for each in earlier.networks if each.name not in names]
    survey = load()
    if report:
        members = [member for each in networks for member in each.members]
        survey, more = old_host.survey(report, subnets, members)
        obstacles += more
    if obstacles:
        lines = ["--adopt has changed nothing, because these could not be adopted:", *obstacles]
        raise Failure("\n  ".join(lines))
    assert survey
    for loss in old_host.losses(survey):
        terminal.warn(f"WARNING: {loss}")
    return survey, Rest(networks, old_host.names(report) if report else earlier.names, former)


def save(survey: Survey, rest: Rest) -> None:
    """Keeps the containers of an earlier try, which may have disconnected them."""
    if earlier := load():
        # One that was found again may have another address by now.
        found = survey.containers.values()
        absent = {key: each for key, each in earlier.containers.items() if each not in found}
        survey.containers = absent | survey.containers
    _write(rest, REST_FILE)
    _write(survey)


def remove_weave_net() -> None:
    """Stops it, and deletes its devices and rules. Does nothing without an adoption."""
    if (survey := load()) is None or survey.is_removed:
        return
    terminal.say("the addresses are saved; after an interruption, `weave launch` continues")
    _stop_router()
    run(*service.PYTHON, "weave_router.features.migration.weave_net")
    # Otherwise the router would take addresses for itself that containers of any host have.
    settings.HOLD.touch()
    survey.is_removed = True
    _write(survey)


@contextlib.contextmanager
def resumable() -> Iterator[None]:
    """Adds to an error how an adoption continues."""
    try:
        yield
    except (Failure, ServiceError, OSError) as error:
        if not FILE.exists():
            raise
        advice = "The adoption is not finished, and nothing is lost: `weave launch` continues it."
        raise Failure(f"{error}\n{advice}") from error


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
    rest, deadline = _load_rest(), time.monotonic() + _READY_S
    while failures := [*_attach_all(node, survey), *_connect_all(rest)]:
        if time.monotonic() > deadline:
            break
        time.sleep(0.5)
    # The name of a container that failed cannot be added yet.
    _add_names(node, rest.names, is_last_try=not failures)
    if failures:
        raise Failure("\n  ".join(["not adopted:", *failures]))
    REST_FILE.unlink(missing_ok=True)
    FILE.unlink()


def _attach_all(node: Node, survey: Survey) -> Iterator[str]:
    """One try for each container of `weave attach`. Yields the failures."""
    for address, container in list(survey.containers.items()):
        try:
            outcome = _attach(node, address, container, survey.name_server)
        except (Failure, ServiceError, OSError) as error:
            yield f"{address} {container.target}: {error}"
            continue
        terminal.say(f"{outcome}: {address} {container.target}")
        del survey.containers[address]
        _write(survey)


def _connect_all(rest: Rest) -> Iterator[str]:
    """The same for Docker's networks. The others are copies of `weave`, so that comes first."""
    uses_docker = settings.is_on(settings.load(), "WEAVE_DOCKER")
    connected: dict[str, Member] = {}
    for network in sorted(rest.networks, key=lambda each: each.name != old_networks.MAIN):
        try:
            old_networks.replace(network, uses_docker=uses_docker)
        except Failure as error:
            yield f"the network {network.name}: {error}"
            continue
        for member in list(network.members):
            shown = f"{member.address or 'stopped'} {member.name} in {network.name}"
            try:
                outcome = old_networks.connect(network, member)
            except Failure as error:
                yield f"{shown}: {error}"
                continue
            terminal.say(f"{outcome}: {shown}")
            network.members.remove(member)
            _write(rest, REST_FILE)
            connected[member.id] = member
    # A start needs all networks of its container, and could take an address that another awaits.
    waiting = {member.id for network in rest.networks for member in network.members}
    for member in (each for each in connected.values() if each.id not in waiting):
        try:
            old_networks.start_if_failed(member)
        except Failure as error:
            terminal.warn(f"WARNING: {member.name} may need `docker start`: {error}")


def _add_names(node: Node, names: list[Name], *, is_last_try: bool) -> None:
    """Those of `weave dns-add`, and all others that containers do not get here by themselves."""
    if not (names and settings.is_on(settings.load(), "WEAVE_DNS")):
        return
    present = {(each.name, each.address) for each in host.ask_host(node).entries}
    for each in names:
        if (each.name.lower(), each.address) in present:
            continue
        container = "" if each.container == "weave:extern" else each.container
        request = host_pb2.AddNameRequest(
            name=each.name, addresses=[each.address], container=container
        )
        try:
            with errors_of("host"):
                node.host.AddName(request, timeout=ANSWER_TIMEOUT_S)
        except ServiceError as error:
            if is_last_try:
                advice = f"`weave dns-add {each.address} -h {each.name}` adds it"
                terminal.warn(f"WARNING: the name {each.name} is left out: {error}; {advice}")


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
            terminal.say("; ".join([f"waiting for the other hosts: {error}", *refusals.met(node)]))
            time.sleep(1)


def _attach(node: Node, address: str, container: Container, name_server: str) -> str:
    target = container.target
    if not container.interface:
        return old_networks.connect(Network(old_networks.MAIN), Member(target, target, address))
    if old_host.identity(container.namespace) != container.identity:
        return "gone"
    attaching.attach(node, [address, target], container.interface)
    for each in listing("docker", "container", "inspect", target) if name_server else ():
        # In place, because the file is mounted in the container.
        path, old = Path(each["ResolvConfPath"]), rf"(?m)^nameserver {re.escape(name_server)}$"
        path.write_text(re.sub(old, "nameserver 169.254.1.1", path.read_text()))
    return "adopted"


def _stop_router() -> None:
    with contextlib.suppress(dockerd.Down):
        router = dockerd.container("weave")
        if router and router["HostConfig"]["NetworkMode"] == "host":
            if router["State"]["Running"]:
                dockerd.call("POST", "/containers/weave/stop")
            dockerd.call("POST", "/containers/weave/update", {"RestartPolicy": {"Name": "no"}})
    if old_host.ask("report"):
        raise Failure("now stop Weave Net's router, which does not run in the container `weave`")


def _load_rest() -> Rest:
    # Without the other file, it is left from an adoption that a former release has finished.
    return (_load(REST_FILE, Rest) if FILE.exists() else None) or Rest()


def _load(path: Path, kind: type[_Record]) -> _Record | None:
    try:
        return msgspec.convert(content, kind) if (content := settings.load(path)) else None
    except msgspec.ValidationError as error:
        raise Failure(f"{path} is damaged: {error}") from error


def _write(record: Survey | Rest, path: Path = FILE) -> None:
    settings.save(msgspec.to_builtins(record), path)
