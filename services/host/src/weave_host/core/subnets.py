"""Which subnets a network of Docker or podman may have."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from weave_model.errors import Conflict, Invalid
from weave_model.prefix import Prefix

# With the first and the last address, which no container gets.
_SMALLEST = 4

# The default subnet of each range.
Defaults = Mapping[Prefix, Prefix]


def read(text: str) -> Prefix:
    """Raises Invalid."""
    try:
        return Prefix.parse(text)
    except ValueError as error:
        raise Invalid(f"{text!r} is not a subnet: {error}") from error


def advice(defaults: Defaults) -> str:
    """What to do instead of a refused network."""
    if any(universe == default for universe, default in defaults.items()):
        return (
            "use the network `weave`; for isolated networks, launch all hosts with an"
            " --ipalloc-default-subnet that is only a part of " + _listed(defaults, "and of")
        )
    return (
        f"use the network `weave`, or for an isolated network a --subnet in {_listed(defaults)}"
        f" that is outside {_listed(defaults.values())}"
    )


def check_isolated(subnet: Prefix, defaults: Defaults) -> None:
    """Raises Invalid unless other containers get no addresses in the subnet."""
    universe = next((each for each in defaults if each.overlaps(subnet)), None)
    if universe is None:
        raise Invalid(f"{subnet} is outside the range {_listed(defaults)}: {advice(defaults)}")
    if subnet.overlaps(default := defaults[universe]):
        raise Invalid(
            f"{subnet} overlaps the default subnet {default}, so it would not be isolated:"
            f" {advice({universe: default})}"
        )
    if subnet.size < _SMALLEST:
        raise Invalid(f"{subnet} is too small: give a subnet of at least {_SMALLEST} addresses")


def check_apart(subnet: Prefix, others: Iterable[Prefix]) -> None:
    """Raises Conflict if a container would be in two different subnets with one address."""
    for other in others:
        if other != subnet and other.overlaps(subnet):
            raise Conflict(f"{subnet} overlaps {other}, which has containers: use another subnet")


def check_usable(address: Prefix, subnet: Prefix) -> None:
    """Raises Invalid for an address that the other containers would not send to."""
    if subnet.size >= _SMALLEST and address.address in (subnet.address, subnet.end - 1):
        raise Invalid(f"{address} is the first or the last address of {subnet}: use another one")


def _listed(prefixes: Iterable[Prefix], word: str = "and") -> str:
    return f" {word} ".join(map(str, prefixes))
