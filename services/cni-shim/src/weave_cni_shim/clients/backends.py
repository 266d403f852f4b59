"""The parts of the other services that an attach needs. All methods raise only DomainError."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol

from weave_cni_shim.core.port import Allocated, LiveAttachment, Port, PreparedPort
from weave_model.attachment import AttachmentKey, Workload
from weave_model.prefix import Prefix


class Ipam(Protocol):
    """The part of ipam that an attach uses. weave.ipam.v1.Ipam has the contracts."""

    async def allocate(
        self,
        key: AttachmentKey,
        workload: Workload,
        subnets: Sequence[Prefix],
        requested: Sequence[Prefix],
        timeout_s: float,
    ) -> Allocated: ...

    async def claim(
        self,
        key: AttachmentKey,
        workload: Workload,
        addresses: Sequence[Prefix],
        timeout_s: float,
    ) -> int:
        """Returns the generation."""

    async def lookup(self, key: AttachmentKey) -> Allocated:
        """The result has no addresses if there are none."""

    async def release(self, key: AttachmentKey, generation: int = 0) -> tuple[Prefix, ...]: ...

    async def keys(self, network: str) -> list[AttachmentKey]: ...

    async def why_not_ready(self) -> str:
        """A full range is not a reason, because running pods keep their addresses."""

    @property
    def shortage(self) -> str:
        """The reason why no pod can get an address although ipam works, as of
        the last `why_not_ready`."""


class Router(Protocol):
    """The part of the router that an attach uses. weave.router.v1.Router has the contracts."""

    async def prepare(self, port: Port, *, opens: bool = False) -> PreparedPort:
        """`opens`: also activates the port in the same call."""

    async def activate(self, key: AttachmentKey, generation: int) -> None: ...

    async def detach(self, key: AttachmentKey, netns: str) -> None: ...

    async def check(self, key: AttachmentKey, netns: str) -> list[str]: ...

    async def attachments(self, network: str, netns: str = "") -> list[LiveAttachment]:
        """`netns`: only attachments in the namespace that this path leads to now. Raises
        Absent if there is none."""

    async def why_not_ready(self) -> str: ...

    @property
    def is_impaired(self) -> bool:
        """Whether running pods may be cut off, as of the last `why_not_ready`.

        An absent router cuts off no pod, because the kernel continues. A router that cannot correct
        the kernel may.
        """


class Npc(Protocol):
    """The part of npc that an attach uses. weave.npc.v1.Npc has the contracts."""

    @property
    def must_admit(self) -> bool:
        """Whether a port must stay closed until npc admits it."""

    async def admit(self, port: Port) -> None: ...

    async def retire(self, key: AttachmentKey) -> None: ...

    async def why_not_ready(self) -> str: ...


class NoNpc:
    """Replaces npc if no policy controller runs. It admits every pod."""

    must_admit = False

    async def admit(self, port: Port) -> None:
        """Returns at once."""

    async def retire(self, key: AttachmentKey) -> None:
        """There is nothing to remove."""

    async def why_not_ready(self) -> str:
        """Always ready."""
        return ""
