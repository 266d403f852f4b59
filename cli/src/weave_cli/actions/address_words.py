"""The addresses and subnets that `weave attach` takes, without I/O."""

from __future__ import annotations

import ipaddress
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from weave_cli.console.failure import Failure
from weave_model.prefix import Prefix


class Wanted(NamedTuple):
    """Exactly these addresses, and the subnets that isolate the container."""

    addresses: list[Prefix]
    subnets: list[Prefix]


def parse(words: Sequence[str], defaults: Mapping[Prefix, Prefix]) -> Wanted:
    """Reads `[ip:]ADDRESS[/LENGTH]`, `net:SUBNET` and `net:default`. Raises Failure.

    `defaults` has the default subnet of each range.
    """
    found = Wanted([], [])
    for word in (each for each in words if each != "net:default"):
        try:
            given = ipaddress.ip_interface(word.removeprefix("ip:").removeprefix("net:"))
            address, subnet = Prefix.parse(str(given.ip)), Prefix.parse(str(given.network))
        except ValueError as error:
            raise Failure(f"{word} is not an address") from error
        if not word.startswith("net:"):
            found.addresses.append(address)
        elif subnet.is_host:
            raise Failure(f"{word} is one address: give the length of the subnet, such as /24")
        if not subnet.is_host and _isolates(subnet, defaults):
            found.subnets.append(subnet)
    families = sorted(each.family for each in found.subnets)
    is_one_each = families == sorted(each.family for each in defaults) and len(words) == len(
        families
    )
    if families and not is_one_each:
        raise Failure(
            f"give exactly one subnet in each range ({', '.join(map(str, defaults))});"
            " for a further subnet, attach again with another --interface"
        )
    return found


def _isolates(subnet: Prefix, defaults: Mapping[Prefix, Prefix]) -> bool:
    for universe, default in defaults.items():
        if subnet.contains(universe) or subnet == default:
            return False
        if subnet.overlaps(default):
            raise Failure(
                f"{subnet} overlaps the default subnet {default}, so other containers could get"
                " addresses in it: launch all hosts with an --ipalloc-default-subnet beside it"
            )
        if universe.contains(subnet):
            return True
    raise Failure(f"{subnet} is outside the range {', '.join(map(str, defaults))}")
