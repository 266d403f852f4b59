"""The programs of the fast path, loaded when they are needed first."""

from __future__ import annotations

import contextlib
from pathlib import Path
from typing import TYPE_CHECKING

from weave_netlink.socket import NetlinkSocket
from weave_router.features.fast_path.core.flow_cache import FlowCache, Found
from weave_router.features.fast_path.kernel.removal import remove_all
from weave_router.kernel.firewall.nftables import Nftables

if TYPE_CHECKING:
    from weave_router.features.fast_path.kernel.programs import Programs


class HeldPrograms:
    """Nodes without a fast path load neither the programs nor libbpf."""

    def __init__(self, path: Path, nft: Nftables) -> None:
        self._path = path
        self._rtnetlink = NetlinkSocket()
        self._nft = nft
        self._programs: Programs | None = None
        # Why the kernel cannot run them. That does not change while this process runs.
        self._refusal = ""

    def arrange(self, wanted: FlowCache) -> Found:
        """See `Datapath`."""
        return self._load().arrange(wanted)

    def switch_off(self) -> bool:
        """See `Datapath`."""
        return self._programs is not None and self._programs.switch_off()

    def remove(self) -> int:
        """See `Datapath`."""
        try:
            return remove_all(self._rtnetlink, self._adopt)
        finally:
            self._release()

    def invalidate(self) -> None:
        """See `Datapath`."""
        if (programs := self._programs) is not None:
            programs.invalidate()

    def close(self) -> None:
        """See `Datapath`."""
        self._release()
        self._rtnetlink.close()

    def _load(self) -> Programs:
        if self._refusal:
            raise OSError(self._refusal)
        if self._programs is None:
            from weave_router.features.fast_path.kernel.programs import Programs

            try:
                self._programs = Programs(self._path, self._rtnetlink, self._nft)
            except OSError as error:
                self._refusal = str(error)
                raise
        return self._programs

    def _adopt(self) -> None:
        """The programs of a former process may have reported resets since it has ended."""
        # No failure, also of the self-test, may keep the programs from being removed.
        with contextlib.suppress(Exception):
            self._load()

    def _release(self) -> None:
        programs, self._programs = self._programs, None
        if programs is not None:
            programs.close()
