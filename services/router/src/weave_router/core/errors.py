"""The errors of the router.

DomainError
+-- Absent       -> NoSuchNamespace   a sandbox's namespace does not exist
+-- AlreadyThere -> InterfaceTaken    the sandbox has a foreign interface with this name
+-- Conflict     -> HostNamespace     the namespace is the node's own
|                -> RangeOverlap      the universe and a route of the host share addresses
|                -> WeaveNetRuns      Weave Net still has pods on this host
+-- NotReady     -> NoDataPlane       the data plane is not set up yet
|                -> NoEntry           a sandbox cannot be entered now
+-- KernelRefused                     the kernel refused a change; the text has its reason
"""

from __future__ import annotations

from weave_model.errors import Absent, AlreadyThere, Conflict, DomainError, NotReady


class NoSuchNamespace(Absent):
    """A sandbox's namespace does not exist."""


class InterfaceTaken(AlreadyThere):
    """The sandbox has a foreign interface with this name."""


class HostNamespace(Conflict):
    """The namespace is the node's own, or the router's."""


class RangeOverlap(Conflict):
    """The universe and a route of the host share addresses."""


class WeaveNetRuns(Conflict):
    """Weave Net still has pods on this host."""


class NoDataPlane(NotReady):
    """The data plane is not set up yet."""


class NoEntry(NotReady):
    """A sandbox cannot be entered now: a descriptor, memory, a thread or the
    permission is missing."""


class KernelRefused(DomainError):
    """The kernel refused a change."""
