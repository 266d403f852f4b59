"""The isolated subnets of an attachment, which are part of its network's name.

The kernel keeps that name in the alias of the link. So isolation outlasts a loss of all state.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple, Protocol

from weave_model.attachment import DOCKER, PODMAN
from weave_model.prefix import Prefix

# A runtime's GC frees unknown attachments, but only in its own network.
NETWORK = "weave-attach"
_ISOLATED = f"{NETWORK}.net1."
# CNI allows neither `:` nor `/` in a name.
_WRITTEN, _READ = str.maketrans(":/", "x-"), str.maketrans("x-", ":/")


class Key(Protocol):
    """The key of an attachment, as a value or as a message."""

    @property
    def network(self) -> str:
        """The name of its network."""

    @property
    def container_id(self) -> str:
        """The id of its sandbox."""


class Origin(NamedTuple):
    """The network and the id that an attachment would have without isolation."""

    network: str
    container_id: str

    def within(self, subnets: Iterable[Prefix]) -> tuple[str, str]:
        """Network and id of the key. All isolated attachments have the network of `weave attach`.
        So the id names Docker or podman."""
        network = network_of(subnets)
        return self if network == NETWORK else (network, f"{self.network}.{self.container_id}")


def origin_of(key: Key) -> Origin:
    """Undoes `Origin.within`. Any other key stays as it is."""
    engine, _, container_id = key.container_id.partition(".")
    if engine in (DOCKER, PODMAN) and subnets_of(key.network):
        return Origin(engine, container_id)
    return Origin(key.network, key.container_id)


def network_of(subnets: Iterable[Prefix]) -> str:
    """`weave-attach.net1.10.33.1.0-24_fd00xx-64`, or `weave-attach` for no subnet."""
    words = "_".join(map(str, sorted(subnets))).translate(_WRITTEN)
    return _ISOLATED + words if words else NETWORK


def subnets_of(network: str) -> tuple[Prefix, ...]:
    """Empty for any name that `network_of` does not give to subnets."""
    if not network.startswith(_ISOLATED):
        return ()
    try:
        return tuple(map(Prefix.parse, network.removeprefix(_ISOLATED).translate(_READ).split("_")))
    except ValueError:
        return ()


def is_of_attach(network: str) -> bool:
    """Whether `weave attach` uses this name."""
    return network == NETWORK or bool(subnets_of(network))
