"""Tells the operator which options the kernel lacks."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Iterator
from pathlib import Path

from weave_router.core.errors import KernelRefused
from weave_router.kernel import requirements
from weave_router.kernel.firewall.nftables import NftablesError
from weave_router.node.problems import Problem, Problems
from weave_runtime.tasks.cancelling import in_thread

# A module may be installed while the router runs.
_RETRY_S = 15.0
# A kubelet provides this file, and copies its text into the status of the pod.
_LAST_WORDS = Path("/dev/termination-log")

log = logging.getLogger(__name__)


class KernelOptions:
    """Its creation tries the options, and blocks meanwhile."""

    def __init__(self) -> None:
        self._problems = _find()

    @contextlib.contextmanager
    def explaining(self) -> Iterator[None]:
        """Raises KernelRefused with the missing options, in place of an error of the kernel."""
        try:
            yield
        except (OSError, NftablesError, KernelRefused) as error:
            cause = next((each.text for each in self._problems if each.stops_pods), "")
            if not cause:
                raise
            with contextlib.suppress(OSError), _LAST_WORDS.open("r+") as file:
                file.write(cause)
            raise KernelRefused(f"{cause} ({error})") from error

    async def report(self, problems: Problems) -> None:
        """Returns when no option is missing."""
        while True:
            problems.tell("kernel options", self._problems)
            if not self._problems:
                return
            await asyncio.sleep(_RETRY_S)
            self._problems = await in_thread(_find)


def _find() -> list[Problem]:
    try:
        missing = requirements.lacking()
    except OSError as error:
        log.info("could not test the options of the kernel: %s", error)
        return []
    found = []
    if needed := ", ".join(each for each in missing if each != requirements.CONNTRACK_NETLINK):
        text = f"the kernel lacks {needed}: install its modules, or use another kernel"
        found.append(Problem("kernel-refused", text, stops_pods=True))
    if requirements.CONNTRACK_NETLINK in missing:
        text = f"without {requirements.CONNTRACK_NETLINK}, connections outlive pods and policies"
        found.append(Problem("kernel-refused", text))
    return found
