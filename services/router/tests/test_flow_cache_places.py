"""Programs at devices of a kernel that lacks filters. tests/kernel has those of other kernels."""

from __future__ import annotations

import errno
from typing import Any

import pytest

from weave_netlink.socket import NetlinkError
from weave_router.features.fast_path.kernel import presence, programs


class SmallKernel:
    """Built without NET_CLS."""

    def dump(self, _: object) -> list[Any]:
        raise NetlinkError(errno.EOPNOTSUPP, "device 1", "")


def test_nothing_is_removed_from_a_kernel_without_filters(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each router without a fast path looks for programs of a former process."""
    monkeypatch.setattr(presence, "has_programs", lambda: False)
    kernel: Any = SmallKernel()

    assert programs.remove_all(kernel) == 0
