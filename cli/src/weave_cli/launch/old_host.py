"""Reads a host where Weave Net runs: its options, and the addresses of its containers."""

from __future__ import annotations

import contextlib
import http.client
import json
from collections.abc import Collection, Iterator, Mapping
from ipaddress import IPv4Address, IPv4Interface, IPv4Network
from itertools import islice
from pathlib import Path
from typing import Any

import msgspec

from weave_cli.actions import sandboxes
from weave_cli.console.failure import Failure
from weave_cli.launch import dockerd
from weave_cli.launch.old_networks import Member
from weave_cli.launch.programs import listing
from weave_cli.launch.subnets import Subnets
from weave_model.attachment import NODE_CONTAINER_ID

ADDRESS = "127.0.0.1:6784"
_SPARE_COUNT = 64


class Container(msgspec.Struct):
    """`target` is a word for `weave attach`.

    Without an `interface`, an earlier release has disconnected it from Docker's network `weave`.
    """

    target: str
    interface: str = ""
    namespace: str = ""
    identity: str = ""


class Name(msgspec.Struct):
    """An entry of weaveDNS. `container` is an id, `weave:expose` or `weave:extern`."""

    name: str
    address: str
    container: str


class Survey(msgspec.Struct):
    """What an adoption needs for the host itself and the containers of `weave attach`."""

    # By address, which has a length only in an isolated subnet.
    containers: dict[str, Container]
    # Addresses for the host itself, the best first.
    spare: list[str]
    name_server: str
    is_removed: bool = False


def ask(path: str) -> Any:
    """An answer of Weave Net's router. None: it does not run."""
    try:
        with contextlib.closing(http.client.HTTPConnection(ADDRESS, timeout=30)) as connection:
            connection.request("GET", f"/{path}", headers={"Accept": "application/json"})
            return {**json.load(connection.getresponse())}
    except ConnectionRefusedError:
        return None
    except (OSError, ValueError, TypeError, http.client.HTTPException) as error:
        raise Failure(f"--adopt: no answer of Weave Net at {ADDRESS}/{path}: {error}") from error


def with_its_options(report: Any, variables: Mapping[str, str]) -> dict[str, str]:
    """Adds the range, peers, domain and name server of Weave Net where the user gave none."""
    router, ipam = report.get("Router"), report.get("IPAM")
    if not (router and ipam):
        raise Failure(f"--adopt: the program at {ADDRESS} is no Weave Net that allocates addresses")
    if router["Encryption"] and "WEAVE_PASSWORD" not in variables:
        raise Failure("--adopt: Weave Net encrypts here, so give --password or --password-file")
    subnet = ipam["DefaultSubnet"]
    # Its port is not taken over, so its peers have ours.
    targets = [each.removesuffix(f":{router.get('Port')}") for each in router["Targets"] or ()]
    server = _name_server(report)
    found = {
        "IPALLOC_RANGE": ipam["Range"],
        "IPALLOC_DEFAULT_SUBNET": subnet if subnet != ipam["Range"] else "",
        "KUBE_PEERS": " ".join(targets),
        "WEAVE_DNS_DOMAIN": (report.get("DNS") or {}).get("Domain", "").rstrip("."),
        # Docker cannot change the option --dns of a container.
        "WEAVE_DNS_SECOND_ADDRESS": "" if server == str(IPv4Address(0)) else server,
    }
    wanted = {**{name: text for name, text in found.items() if text}, **variables}
    # A host that counts too few voters could divide the range without the others.
    hosts = {router["Name"], *(each["Name"] for each in router.get("Peers") or ())}
    hosts |= {each["Peer"] for each in ipam["Entries"] or ()}
    peers = wanted.get("KUBE_PEERS", "").replace(",", " ").split()
    if len(hosts) > len(peers) + 1 and "IPALLOC_INIT" not in wanted:
        raise Failure(
            f"--adopt: Weave Net knows {len(hosts)} hosts: name all the others as peers,"
            " or give --ipalloc-init consensus=COUNT with the number of hosts that still exist"
        )
    return wanted


def survey(report: Any, subnets: Subnets, members: Collection[Member]) -> tuple[Survey, list[str]]:
    """The survey, and each reason why a container could not keep its address or its routes.

    `members` are the containers in networks of the plugin. Raises Failure.
    """
    owners, default = _owners(), subnets.default
    in_docker = {each.address for each in members}
    used = {*owners, *(IPv4Address(each.needed_address) for each in members if each.needed_address)}
    containers, obstacles = {}, []
    for path, link in _on_the_bridge():
        try:
            address = _address(path, link)
            used.add(address.ip)
            if str(address.ip) in in_docker:
                continue
            is_isolated = subnets.isolating(address.network)
            if not is_isolated and address.ip not in default:
                raise ValueError(f"is outside the default subnet {default}: choose a wider one")
        except ValueError as error:
            shown = " ".join(f"{each['local']}/{each['prefixlen']}" for each in _held(link))
            obstacles.append(f"{link['ifname']} ({shown}) of the namespace {path} {error}")
            continue
        owner = owners.get(address.ip)
        pid = sandboxes.find(owner).process if owner else ""
        target = owner if owner and identity(f"/proc/{pid}/ns/net") == identity(path) else path
        container = Container(target, link["ifname"], path, identity(path))
        containers[str(address if is_isolated else address.ip)] = container
    exposed = [a for a, owner in owners.items() if owner == NODE_CONTAINER_ID and a in default]
    free = islice((a for a in _from_the_top(report, default) if a not in used), _SPARE_COUNT)
    return Survey(containers, [*map(str, (*exposed, *free))], _name_server(report)), obstacles


def names(report: Any) -> list[Name]:
    """The names that this host has given."""
    return [
        Name(each["Hostname"].rstrip("."), each["Address"], each["ContainerID"])
        for each in (report.get("DNS") or {}).get("Entries") or ()
        if each["Origin"] == report["Router"]["Name"] and not each["Tombstone"]
    ]


def losses(survey: Survey) -> Iterator[str]:
    """What works differently afterwards, but is no reason to refuse."""
    for address, owner in _owners().items():
        if owner == NODE_CONTAINER_ID and [str(address)] != survey.spare[:1]:
            yield f"this host keeps only one address of `weave expose`, and not {address}"
    with contextlib.suppress(dockerd.Down):
        for each in dockerd.containers():
            # The proxy puts a program in front that waits for the interface.
            if each["Path"] == "/w/w":
                name = each["Name"][1:]
                yield (
                    f"{name} is from Weave Net's proxy. After each start it waits for"
                    f" `weave attach {name}`, until you create it again with `--network weave`"
                )


def has_devices() -> bool:
    """Whether the bridge `weave` is that of Weave Net. Ours has no ports."""
    return any(listing("ip", "-j", "link", "show", "master", "weave"))


def identity(namespace: str) -> str:
    """Tells a namespace from a later one with this path. Empty: it is gone."""
    try:
        boot = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
        return f"{boot}/{Path(namespace).stat().st_ino}"
    except OSError:
        return ""


def _owners() -> dict[IPv4Address, str]:
    entries = (ask("ip") or {}).get("owned") or ()
    return {IPv4Interface(a).ip: each["containerid"] for each in entries for a in each["addrs"]}


def _name_server(report: Any) -> str:
    address: str = (report.get("DNS") or {}).get("Address", "").partition(":")[0]
    return address


def _from_the_top(report: Any, subnet: IPv4Network) -> Iterator[IPv4Address]:
    """No other host uses this one's part of the old ring. Weave Net fills a part from below."""
    own = [e for e in report["IPAM"]["Entries"] or () if e["Peer"] == report["Router"]["Name"]]
    parts = [(int(IPv4Address(each["Token"])), each["Size"]) for each in own]
    lowest, highest = int(subnet[0]), int(subnet[-1])
    for first, size in (*parts, (lowest, subnet.num_addresses)):
        numbers = range(max(first, lowest + 1), min(first + size, highest))
        yield from map(IPv4Address, reversed(numbers))


def _on_the_bridge() -> Iterator[tuple[str, Any]]:
    """The namespace and the interface of each container.

    The kernel is asked, because Weave Net does not list each address that a user chose.
    """
    links = listing("ip", "-j", "link", "show", "master", "weave")
    ports = [each for each in links if "link_netnsid" in each]
    paths = _namespaces({port["link_netnsid"] for port in ports})
    for port in ports:
        path = paths.get(port["link_netnsid"], "")
        inside = listing("nsenter", f"--net={path}", "ip", "-j", "address") if path else ()
        link = next((each for each in inside if each["ifindex"] == port["link_index"]), None)
        if link is None:
            raise Failure(f"--adopt: no container was found for the device {port['ifname']}")
        yield path, link


def _held(link: Any) -> list[Any]:
    return [each for each in link["addr_info"] if each["scope"] == "global"]


def _address(path: str, link: Any) -> IPv4Interface:
    """Raises ValueError with the rest of a sentence about an interface that cannot be adopted."""
    held = _held(link)
    if [each["family"] for each in held] != ["inet"]:
        raise ValueError("must have exactly one IPv4 address: detach it first")
    # The new interface gets a default route if there is none. Other gateways need a shared link.
    routes = "ip", "-j", "route", "show", "dev", link["ifname"]
    for route in listing("nsenter", f"--net={path}", *routes):
        if "gateway" in route and route["dst"] != "default":
            raise ValueError(
                f"has a route to {route['dst']} via {route['gateway']}, which would be lost:"
                " delete it first"
            )
    return IPv4Interface((held[0]["local"], held[0]["prefixlen"]))


def _namespaces(wanted: set[int]) -> dict[int, str]:
    """Paths by the ids that namespaces have on this host. A name is better than a process."""
    from pyroute2 import IPRoute, NetlinkError

    processes = sorted(sandboxes.PROC.glob("[0-9]*"), key=lambda path: int(path.name))
    named = *sandboxes.NAMED.glob("*"), *sandboxes.DOCKER.glob("*")
    found: dict[int, str] = {}
    with IPRoute() as kernel:
        for path in (*named, *(each / "ns/net" for each in processes)):
            if wanted <= found.keys():
                break
            with contextlib.suppress(OSError, NetlinkError), path.open("rb") as file:
                found.setdefault(kernel.get_netnsid(fd=file.fileno())["nsid"], str(path))
    return found
