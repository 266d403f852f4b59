"""Pods that may send with source addresses of the networks behind them.

Only an option of the router grants this. The owner of a pod could write a label or an annotation.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass

from weave_model.attachment import Workload
from weave_model.prefix import Prefix

_GRANT = re.compile(r"([a-z0-9-]+)/([a-z0-9.*-]+)=(.+)")


@dataclass(frozen=True, slots=True)
class Gateway:
    """One network for the pods of a namespace with a name, in which `*` is any text."""

    namespace: str
    name: str
    network: Prefix

    def __str__(self) -> str:
        return f"{self.namespace}/{self.name}={self.network}"


def parse_gateway(text: str) -> Gateway:
    """Reads `vpn/gateway-*=172.29.0.0/24`. Raises ValueError."""
    found = _GRANT.fullmatch(text)
    if found is None:
        raise ValueError("expected NAMESPACE/POD=NETWORK; only POD may contain *")
    return Gateway(found[1], found[2], Prefix.parse(found[3]))


def networks_behind(pod: Workload, gateways: Iterable[Gateway]) -> list[Prefix]:
    """The networks that a pod may send for."""
    return [
        each.network
        for each in gateways
        if each.namespace == pod.namespace
        and re.fullmatch(".*".join(map(re.escape, each.name.split("*"))), pod.name)
    ]
