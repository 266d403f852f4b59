"""The errors of ipam's shell.

DomainError
+-- NotReady
|   +-- Starting        ipam cannot answer yet. The text says what it waits for
|   +-- Overloaded      too many callers wait
|   +-- StillWaiting    the time of the caller is over. The text says what it waited for
+-- Conflict
    +-- StateDamaged    the store has an entry that cannot be read
    +-- RangeUnfit      the range of the cluster does not fit this process
    +-- NameChanged     gossip has another peer name than this process
"""

from __future__ import annotations

from weave_model.errors import Conflict, NotReady


class Starting(NotReady):
    """ipam cannot answer yet."""


class Overloaded(NotReady):
    """Too many callers wait."""


class StillWaiting(NotReady):
    """The time of the caller is over."""


class StateDamaged(Conflict):
    """An entry of the store cannot be read. It is left unchanged."""


class RangeUnfit(Conflict):
    """The range that gossip has chosen contradicts an option, or has changed."""


class NameChanged(Conflict):
    """Gossip has another peer name than this process."""
