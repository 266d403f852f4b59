"""Changes that the kernel refuses. Status shows them, and the router repeats
them at growing intervals."""

from __future__ import annotations

import errno
from collections.abc import Iterable

from weave_router.core.changes.diff import Change, Operation, UpdateSets
from weave_router.core.changes.needs import is_needed
from weave_router.core.state import Link, LinkKind
from weave_router.kernel.api import Failed
from weave_router.node.problems import Problem, Problems

# The first interval after a failure. It grows, because the cause may last.
RETRY_INTERVAL_S = 1.0
# More refusals than these have one cause.
_MAX_SHOWN = 8


class Refusals:
    """The refused changes of the last round."""

    def __init__(self, problems: Problems, longest_retry_s: float) -> None:
        self._problems = problems
        self._longest_retry_s = longest_retry_s
        self.texts: tuple[str, ...] = ()
        # Time until the next try.
        self.retry_s = RETRY_INTERVAL_S

    def hold_back(self, failed: Iterable[Failed]) -> bool:
        """Whether pods must wait. For changes that they do not need, they wait only once,
        because the failure may pass."""
        return any(
            is_needed(each.operation) or _describe(each) not in self.texts for each in failed
        )

    def note(self, failed: Iterable[Failed]) -> None:
        """Takes the refused changes of a round."""
        # Readiness names the first one.
        failed = sorted(failed, key=lambda each: not is_needed(each.operation))
        before, self.texts = self.texts, tuple(map(_describe, failed))
        # Without a growing interval, a lasting cause would keep an idle node busy.
        again_s = 2 * self.retry_s if self.texts == before else RETRY_INTERVAL_S
        self.retry_s = min(again_s, self._longest_retry_s)
        shown = [f"the kernel refused: {text}" for text in self.texts[:_MAX_SHOWN]]
        if len(self.texts) > _MAX_SHOWN:
            shown.append(f"the kernel refused {len(self.texts) - _MAX_SHOWN} more changes")
        self._problems.tell("kernel", [Problem("kernel-refused", text) for text in shown])


def unchangeable_tunnels(failed: Iterable[Failed]) -> set[Link]:
    """The VXLAN devices that the kernel will not correct at a later try either.

    The plan has all that such a device holds. That is not so for the link of a pod, or for a
    WireGuard device with its sessions.
    """
    return {
        each.operation.found
        for each in failed
        if each.code in (errno.EOPNOTSUPP, errno.EINVAL)
        and isinstance(each.operation, Change)
        and isinstance(each.operation.found, Link)
        and each.operation.found.kind is LinkKind.VXLAN
    }


def is_refused(operation: Operation, failed: Iterable[Failed]) -> bool:
    """Whether this operation, or elements of it, were refused."""
    return any(_is_part(each.operation, operation) for each in failed)


def _is_part(refused: Operation, operation: Operation) -> bool:
    if isinstance(refused, UpdateSets) and isinstance(operation, UpdateSets):
        names = refused.added.keys() | refused.removed.keys()
        return not names.isdisjoint(operation.added.keys() | operation.removed.keys())
    return refused is operation


def _describe(failed: Failed) -> str:
    return f"{failed.operation}: {failed.reason}"
