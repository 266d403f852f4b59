"""The simulated programs of the fast path."""

from __future__ import annotations

import errno
from dataclasses import dataclass, replace

from weave_model.prefix import Family
from weave_router.core import naming
from weave_router.core.planner.switches import LATE_RESETS
from weave_router.core.state import Sysctl
from weave_router.features.fast_path.core.flow_cache import PAUSED, FlowCache, Found
from weave_router.kernel.api import Kernel


@dataclass
class FakeFlowCache:
    """Keeps what the programs were told. They learn nothing."""

    kernel: Kernel
    # False: the kernel is too old.
    is_possible: bool = True
    # False: the programs stay where they are.
    is_removable: bool = True
    # None: no programs run.
    told: FlowCache | None = None
    # How often all connections were renewed.
    renewals: int = 0

    def arrange(self, wanted: FlowCache) -> Found:
        """See `Datapath`."""
        if not self.is_possible:
            raise OSError(errno.EOPNOTSUPP, "it needs Linux 5.14")
        self.told = wanted
        uplinks = frozenset() if wanted.is_paused else wanted.uplinks
        exits = uplinks | {naming.VXLAN[Family.IPV4]}
        if Sysctl(LATE_RESETS, "1") not in self.kernel.found([LATE_RESETS]).sysctls:
            return Found(f"the setting {LATE_RESETS.replace('/', '.')} is not 1", exits=exits)
        return Found(PAUSED if wanted.is_paused else "", exits=exits)

    def switch_off(self) -> bool:
        """See `Datapath`."""
        if self.told is None or self.told.is_paused:
            return False
        self.told = replace(self.told, is_paused=True)
        return True

    def remove(self) -> int:
        """See `Datapath`."""
        if not self.is_removable:
            raise OSError(errno.ENOMEM, "no memory")
        told, self.told = self.told, None
        return int(told is not None)

    def invalidate(self) -> None:
        """See `Datapath`."""
        self.renewals += 1

    def close(self) -> None:
        """See `Datapath`."""
