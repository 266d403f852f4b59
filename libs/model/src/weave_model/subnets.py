"""The isolated subnets of an attachment, which are part of its network's name.

The kernel keeps that name in the alias of the link. So isolation outlasts a loss of all state.
"""

from __future__ import annotations

from collections.abc import Iterable

from weave_model.prefix import Prefix

# A runtime's GC frees unknown attachments, but only in its own network.
NETWORK = "weave-attach"
_ISOLATED = f"{NETWORK}.net1."
# CNI allows neither `:` nor `/` in a name.
_WRITTEN, _READ = str.maketrans(":/", "x-"), str.maketrans("x-", ":/")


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
