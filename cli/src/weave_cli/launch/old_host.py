"""Reads a host where Weave Net runs: its options, and the addresses of its containers."""

from __future__ import annotations

import contextlib
import http.client
import json
from collections.abc import Iterator, Mapping
from ipaddress import IPv4Address, IPv4Interface, IPv4Network
from itertools import islice
from pathlib import Path
from typing import Any

import msgspec

from weave_cli import sandboxes
from weave_cli.failure import Failure
from weave_cli.launch import checks
from weave_cli.launch.programs import listing
from weave_model.attachment import NODE_CONTAINER_ID

ADDRESS = "127.0.0.1:6784"
_SPARE_COUNT = 64


class Container(msgspec.Struct):
    """`target` is a word for `weave attach`. Without an `interface`, Docker connects it."""

    target: str
    interface: str = ""
    namespace: str = ""
    identity: str = ""


class Survey(msgspec.Struct):
    """All that an adoption needs after Weave Net has gone."""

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
    """Adds the range, the peers and the domain of Weave Net where the user gave none."""
    router, ipam = report.get("Router"), report.get("IPAM")
    if not (router and ipam):
        raise Failure(f"--adopt: the program at {ADDRESS} is no Weave Net that allocates addresses")
    if router["Encryption"] and "WEAVE_PASSWORD" not in variables:
        raise Failure("--adopt: Weave Net encrypts here, so give --password or --password-file")
    subnet = ipam["DefaultSubnet"]
    found = {
        "IPALLOC_RANGE": ipam["Range"],
        "IPALLOC_DEFAULT_SUBNET": subnet if subnet != ipam["Range"] else "",
        "KUBE_PEERS": " ".join(router["Targets"] or ()),
        "WEAVE_DNS_DOMAIN": (report.get("DNS") or {}).get("Domain", "").rstrip("."),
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


def survey(report: Any, variables: Mapping[str, str]) -> Survey:
    """Raises Failure if a container could not keep its address."""
    entries = (ask("ip") or {}).get("owned") or ()
    owners = {IPv4Interface(a).ip: each["containerid"] for each in entries for a in each["addrs"]}
    whole = default = _ipv4(variables, "IPALLOC_RANGE")
    if "IPALLOC_DEFAULT_SUBNET" in variables:
        default = _ipv4(variables, "IPALLOC_DEFAULT_SUBNET")
    found = dict(_on_the_bridge(owners))
    for network in listing("docker", "network", "inspect", "weave"):
        for name, each in network["Containers"].items():
            found[IPv4Interface(each["IPv4Address"])] = Container(name)
    containers = {}
    for address, container in found.items():
        is_ordinary = address.ip in default and address.network.supernet_of(default)
        is_isolated = address.network.subnet_of(whole) and not address.network.overlaps(default)
        if not (is_ordinary or (is_isolated and container.interface)):
            raise Failure(
                f"--adopt: {container.target} has {address}, which fits neither the default subnet"
                f" {default} nor another subnet of {whole}: detach it, or change these options"
            )
        containers[str(address.ip if is_ordinary else address)] = container
    used = {*owners, *(each.ip for each in found)}
    exposed = [a for a, owner in owners.items() if owner == NODE_CONTAINER_ID and a in default]
    free = islice((a for a in _from_the_top(report, default) if a not in used), _SPARE_COUNT)
    name_server = (report.get("DNS") or {}).get("Address", "").partition(":")[0]
    return Survey(containers, [*map(str, (*exposed, *free))], name_server)


def identity(namespace: str) -> str:
    """Tells a namespace from a later one with this path. Empty: it is gone."""
    try:
        boot = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
        return f"{boot}/{Path(namespace).stat().st_ino}"
    except OSError:
        return ""


def _ipv4(variables: Mapping[str, str], name: str) -> IPv4Network:
    try:
        return IPv4Network(str(min(checks.ranges(variables, name))))
    except ValueError:
        raise Failure(f"--adopt: {name} needs the IPv4 addresses of Weave Net") from None


def _from_the_top(report: Any, subnet: IPv4Network) -> Iterator[IPv4Address]:
    """No other host uses this one's part of the old ring. Weave Net fills a part from below."""
    own = [e for e in report["IPAM"]["Entries"] or () if e["Peer"] == report["Router"]["Name"]]
    parts = [(int(IPv4Address(each["Token"])), each["Size"]) for each in own]
    lowest, highest = int(subnet[0]), int(subnet[-1])
    for first, size in (*parts, (lowest, subnet.num_addresses)):
        numbers = range(max(first, lowest + 1), min(first + size, highest))
        yield from map(IPv4Address, reversed(numbers))


def _on_the_bridge(owners: Mapping[IPv4Address, str]) -> Iterator[tuple[IPv4Interface, Container]]:
    """The kernel is asked, because Weave Net does not list each address that a user chose."""
    links = listing("ip", "-j", "link", "show", "master", "weave")
    ports = [each for each in links if "link_netnsid" in each]
    paths = _namespaces({port["link_netnsid"] for port in ports})
    for port in ports:
        path = paths.get(port["link_netnsid"], "")
        inside = listing("nsenter", f"--net={path}", "ip", "-j", "address") if path else ()
        link = next((each for each in inside if each["ifindex"] == port["link_index"]), None)
        if link is None:
            raise Failure(f"--adopt: no container was found for the device {port['ifname']}")
        held = [each for each in link["addr_info"] if each["scope"] == "global"]
        if [each["family"] for each in held] != ["inet"]:
            raise Failure(
                f"--adopt: {link['ifname']} in {path} must have exactly one IPv4 address,"
                f" not {[each['local'] for each in held]}: detach it first"
            )
        address = IPv4Interface((held[0]["local"], held[0]["prefixlen"]))
        owner = owners.get(address.ip)
        pid = sandboxes.find(owner).process if owner else ""
        target = owner if owner and identity(f"/proc/{pid}/ns/net") == identity(path) else path
        yield address, Container(target, link["ifname"], path, identity(path))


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
