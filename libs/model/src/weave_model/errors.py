"""The errors that all services share. weave_runtime translates them to gRPC codes.

    DomainError
    +-- Invalid        the request can never succeed as it is
    +-- Absent         what it names does not exist
    +-- Exhausted      nothing is left of what it asks for
    +-- NotReady       try again later: something it needs is missing
    +-- Conflict       the current state forbids it
    |   +-- StartError a service cannot start: one line, exit status 1
    +-- AlreadyThere   another program has already created what it would create
    +-- Aborted        the state has changed since: read it again, then try again
    +-- TimedOut       what it waits for did not happen in time
    +-- Unsupported    this build or this kernel cannot do it

A service derives its own errors directly from these.
"""

from __future__ import annotations

import enum
from typing import ClassVar


class ErrorKind(enum.StrEnum):
    """Tells the caller how to react. Each protocol has its own code for it."""

    INVALID = "invalid"
    ABSENT = "absent"
    EXHAUSTED = "exhausted"
    NOT_READY = "not ready"
    CONFLICT = "conflict"
    ALREADY_THERE = "already there"
    ABORTED = "aborted"
    TIMED_OUT = "timed out"
    UNSUPPORTED = "unsupported"
    INTERNAL = "internal"


class DomainError(Exception):
    """An expected failure. Its text is one sentence with the values involved."""

    kind: ClassVar[ErrorKind] = ErrorKind.INTERNAL


class Invalid(DomainError):
    """The request can never succeed as it is."""

    kind = ErrorKind.INVALID


class Absent(DomainError):
    """The named object does not exist."""

    kind = ErrorKind.ABSENT


class Exhausted(DomainError):
    """Nothing is left of what the request asks for."""

    kind = ErrorKind.EXHAUSTED


class NotReady(DomainError):
    """Something that the request needs is missing. The same request may succeed later."""

    kind = ErrorKind.NOT_READY


class Conflict(DomainError):
    """The current state forbids the request. The text says which part of it."""

    kind = ErrorKind.CONFLICT


class AlreadyThere(DomainError):
    """Another program has already created what the request would create."""

    kind = ErrorKind.ALREADY_THERE


class Aborted(DomainError):
    """The state has changed since the caller read it. Read it again, then try again."""

    kind = ErrorKind.ABORTED


class TimedOut(DomainError):
    """What the request waits for did not happen in time."""

    kind = ErrorKind.TIMED_OUT


class Unsupported(DomainError):
    """This build or this kernel cannot do it."""

    kind = ErrorKind.UNSUPPORTED


class StartError(Conflict):
    """A service cannot start. The text names the cause and says what to do."""
