"""The Docker networks of Weave Net's plugin: reads and checks them, and creates them again.

They are replaced last, when our plugin serves and the ring exists. Until then Docker keeps the
settings of their containers, and these keep their way out through docker_gwbridge. Each step looks
at Docker first, so all can be repeated.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from ipaddress import IPv4Address, IPv4Network
from typing import Any

import msgspec

from weave_cli.console import terminal
from weave_cli.console.failure import Failure
from weave_cli.launch import dockerd
from weave_cli.launch.subnets import Subnets

# The service `host` creates this one.
MAIN = "weave"
_DRIVER = "weavemesh"
# All drivers of Weave Net: also the one for a cluster store, and the plugin for Swarm.
_OF_WEAVE_NET = re.compile(r"weave|weavemesh|(.*/)?weaveworks/net-plugin(:.*)?")
# What a user can choose for an endpoint.
_SETTINGS = ("IPAMConfig", "Aliases", "Links", "DriverOpts", "GwPriority")


class Member(msgspec.Struct):
    """A container of a network. `address` is empty unless it runs."""

    id: str
    name: str
    address: str = ""
    settings: dict[str, Any] = {}

    @property
    def needed_address(self) -> str:
        """The address that it has, or asks for at its next start. Empty: any will do."""
        return self.address or self.settings.get("IPAMConfig", {}).get("IPv4Address") or ""


class Network(msgspec.Struct):
    """`id` is that of the old network. Only an isolated network has a `subnet`."""

    name: str
    id: str = ""
    subnet: str = ""
    labels: dict[str, str] = {}
    members: list[Member] = []


def read(subnets: Subnets, *, uses_docker: bool) -> tuple[list[Network], list[str]]:
    """The networks, and each reason why one of them or a container cannot be adopted."""
    try:
        everything = dockerd.call("GET", "/networks")
    except dockerd.Down:
        return [], []
    old = [each for each in everything if _is_of_weave_net(each)]
    containers = dockerd.containers() if old else []
    networks, obstacles = list[Network](), list[str]()
    names = {each["Name"] for each in everything}
    internal = {each["Name"] for each in everything if each["Internal"]}
    if uses_docker and any(each["Name"] == MAIN and each not in old for each in everything):
        obstacles.append(f"the network {MAIN} is not one of Weave Net: remove it")
    for each in old:
        network = Network(each["Name"], each["Id"], labels=each["Labels"] or {})
        joined = [(c, endpoint) for c in containers for _, endpoint in _endpoints(c, network)]
        try:
            network.subnet = _subnet(each, subnets)
        except ValueError as error:
            obstacles.append(f"the network {network.name} {error}")
            continue
        if twins := [n.name for n in networks if n.subnet == network.subnet != ""]:
            obstacles.append(f"the network {network.name} has the subnet of {twins[0]}: remove one")
        for container, endpoint in joined:
            network.members.append(member := _member(container, endpoint))
            faults = [*_address_faults(member, network, subnets)]
            # The new network has another id, and Docker 28 would not start the container.
            mode = container["HostConfig"]["NetworkMode"]
            if mode not in names and mode and network.id.startswith(mode):
                faults.append(f"names its network by id: create it with --network {network.name}")
            # docker_gwbridge has published its ports. Now the network with the first name does.
            outward = {*container["NetworkSettings"]["Networks"]} - internal
            if all(name >= network.name for name in outward):
                faults += _port_faults(container)
            obstacles += [f"the container {member.name} {fault}" for fault in faults]
        if joined and not uses_docker:
            obstacles.append(f"the network {network.name} has containers: omit --no-docker")
        networks.append(network)
    return networks, obstacles


def replace(network: Network, *, uses_docker: bool) -> None:
    """Removes the old network, and creates ours. Raises Failure."""
    if network.id and (old := dockerd.call("GET", f"/networks/{network.id}")):
        for container in old["Containers"]:
            _disconnect(network.id, container)
        dockerd.call("DELETE", f"/networks/{network.id}")
    if not uses_docker or dockerd.call("GET", f"/networks/{network.name}"):
        return
    main = dockerd.call("GET", f"/networks/{MAIN}")
    if main is None or network.name == MAIN:
        raise Failure(f"Docker has no network {MAIN} yet; `weave status dns` says why")
    subnets = [network.subnet] if network.subnet else [c["Subnet"] for c in main["IPAM"]["Config"]]
    body = {
        "Name": network.name,
        "Driver": _DRIVER,
        "CheckDuplicate": True,
        "EnableIPv6": any(":" in each for each in subnets),
        "IPAM": {
            "Driver": _DRIVER,
            "Config": [{"Subnet": each} for each in subnets],
            # Under Weave Net it was one network with `weave`, and so it stays.
            "Options": {} if network.subnet else {"shared": "true"},
        },
        # Compose knows its networks by them.
        "Labels": network.labels,
    }
    dockerd.call("POST", "/networks/create", body)


def connect(network: Network, member: Member) -> str:
    """Connects a container to the new network. Returns the outcome. Raises Failure."""
    if (container := dockerd.container(member.id)) is None:
        return "gone"
    joined, state = dict(container["NetworkSettings"]["Networks"] or {}), container["State"]
    # A stopped container still names the old network, and could not start.
    for key, endpoint in _endpoints(container, network):
        if key != network.name or endpoint["NetworkID"] == network.id != "":
            _disconnect(key, member.id)
            del joined[key]
    # After a failed try, Docker 20 lists the network without an endpoint.
    if network.name not in joined or (state["Running"] and not joined[network.name]["EndpointID"]):
        settings = dict(member.settings)
        # Docker cannot ask for an address without keeping it.
        if member.address:
            chosen = settings.get("IPAMConfig") or {}
            settings["IPAMConfig"] = chosen | {"IPv4Address": member.address}
        body = {"Container": member.id, "EndpointConfig": settings}
        dockerd.call("POST", f"/networks/{network.name}/connect", body)
    return "adopted"


def start_if_failed(member: Member) -> None:
    """Its restart policy may have tried to start it in the old network. Raises Failure."""
    container = dockerd.container(member.id)
    if not container or container["State"]["Running"] or not container["State"]["Error"]:
        return
    if container["HostConfig"]["RestartPolicy"]["Name"] not in ("", "no"):
        try:
            dockerd.call("POST", f"/containers/{member.id}/start")
        except Failure as error:
            terminal.warn(f"WARNING: {member.name} does not start: {error}")


def _is_of_weave_net(network: Any) -> bool:
    drivers = network["Driver"], network["IPAM"]["Driver"]
    return any(_OF_WEAVE_NET.fullmatch(each or "") for each in drivers)


def _endpoints(container: Any, network: Network) -> Iterator[tuple[str, Any]]:
    """Until its first start, a container has a network under the word that the user gave."""
    for key, endpoint in (container["NetworkSettings"]["Networks"] or {}).items():
        known = endpoint["NetworkID"]
        is_by_id = known == network.id if known else network.id.startswith(key)
        if key == network.name or is_by_id:
            yield key, endpoint


def _subnet(network: Any, subnets: Subnets) -> str:
    """Empty for the default subnet. Raises ValueError with the rest of a sentence."""
    again = f"remove it, or create it again with `-d {_DRIVER} --ipam-driver {_DRIVER}`"
    pools: Sequence[Any] = network["IPAM"]["Config"] or ()
    if (drivers := {network["Driver"], network["IPAM"]["Driver"]}) != {_DRIVER}:
        raise ValueError(f"has the driver {' and '.join(sorted(drivers - {_DRIVER}))}: {again}")
    options = {
        "--internal": network["Internal"],
        "--ipv6": network["EnableIPv6"],
        "--ip-range": any(each.get("IPRange") for each in pools),
        "--aux-address": any(each.get("AuxiliaryAddresses") for each in pools),
        "a second --subnet": len(pools) > 1,
    }
    if used := [name for name, is_used in options.items() if is_used]:
        raise ValueError(f"has {' and '.join(used)}: {again} and without that")
    given = pools[0].get("Subnet") if pools else ""
    subnet = subnets.isolating(IPv4Network(given, strict=False) if given else subnets.former)
    if subnet and network["Name"] == MAIN:
        raise ValueError(f"has {subnet}: give --ipalloc-default-subnet {subnet}")
    return str(subnet or "")


def _member(container: Any, endpoint: Any) -> Member:
    settings = {name: endpoint[name] for name in _SETTINGS if endpoint.get(name)}
    return Member(container["Id"], container["Name"][1:], endpoint["IPAddress"], settings)


def _address_faults(member: Member, network: Network, subnets: Subnets) -> Iterator[str]:
    address = member.needed_address
    if address and not network.subnet and IPv4Address(address) not in subnets.default:
        yield f"has {address}, outside the default subnet {subnets.default}: choose a wider one"


def _port_faults(container: Any) -> Iterator[str]:
    options = container["HostConfig"]
    bound = options["PortBindings"] or {}
    exposed = container["Config"].get("ExposedPorts") or () if options["PublishAllPorts"] else ()
    unfit = {port for port in exposed if port not in bound} | {
        port
        for port, bindings in bound.items()
        for each in bindings or ()
        if not each["HostPort"].isdigit() or each["HostPort"] == "0" or port.endswith("/sctp")
    }
    if unfit:
        yield (
            f"publishes {' '.join(sorted(unfit))}: create it again with one port of the host for"
            " each TCP or UDP port, such as -p 8080:80"
        )


def _disconnect(network: str, container: str) -> None:
    body = {"Container": container, "Force": True}
    dockerd.call("POST", f"/networks/{network}/disconnect", body)
