"""The kinds of requests for addresses, and what a request waits for."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from weave_ipam.core.values.effects import RequestId
from weave_model.attachment import AttachmentKey, Workload
from weave_model.prefix import Family, Prefix


@dataclass(frozen=True, slots=True)
class AllocateRequest:
    """A request for one address of each family."""

    request: RequestId
    key: AttachmentKey
    workload: Workload
    subnets: Mapping[Family, Prefix]
    requested: Mapping[Family, Prefix]
    only_named: bool = False

    def asks_for(self, family: Family) -> bool:
        """Whether the request needs an address of this family."""
        return not self.only_named or family in self.subnets or family in self.requested

    @property
    def named(self) -> tuple[Prefix, ...]:
        """The addresses and subnets that the caller has named."""
        return *self.requested.values(), *self.subnets.values()

    def __str__(self) -> str:
        return " ".join([str(self.key), *map(str, self.named)])


@dataclass(frozen=True, slots=True)
class ClaimRequest:
    """A request to record addresses that the attachment already uses."""

    request: RequestId
    key: AttachmentKey
    workload: Workload
    addresses: tuple[Prefix, ...]

    @property
    def named(self) -> tuple[Prefix, ...]:
        """The addresses that the attachment uses."""
        return self.addresses

    def __str__(self) -> str:
        return " ".join([str(self.key), *map(str, self.named)])


@dataclass(slots=True)
class Waiting:
    """The reasons why a request has to wait, as texts. This peer needs a block inside each of the
    `prefixes`."""

    prefixes: list[Prefix] = field(default_factory=list)
    reasons: list[str] = field(default_factory=list)
