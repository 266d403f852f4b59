"""Performs the effects of the core on this node: on watchers, known documents and the log."""

from __future__ import annotations

from collections.abc import Callable
from typing import assert_never

from weave_gossip.core.effects import (
    DeliverUnicast,
    DocumentChanged,
    DocumentRemoved,
    LogEvent,
    PeerChanged,
    PeerRemoved,
)
from weave_gossip.driver.mesh_log import MeshLog
from weave_gossip.driver.views import Views
from weave_gossip.state.stored import SeenDocuments

LocalEffect = (
    DocumentChanged | DocumentRemoved | PeerChanged | PeerRemoved | DeliverUnicast | LogEvent
)


class LocalEffects:
    """Belongs to one event loop. `clock` is that of the core."""

    def __init__(self, views: Views, seen: SeenDocuments, clock: Callable[[], float]) -> None:
        self._views = views
        self._seen = seen
        self._clock = clock
        self._log = MeshLog(clock)

    def perform(self, effect: LocalEffect) -> None:
        """Performs one effect. Never blocks."""
        match effect:
            case DocumentChanged(document):
                self._views.document_changed(document)
                self._seen.changed(document)
            case DocumentRemoved(document_id):
                self._views.document_removed(document_id)
                self._seen.removed(document_id)
            case PeerChanged(peer):
                self._views.peer_changed(peer)
            case PeerRemoved(name):
                self._views.peers.remove(name)
            case DeliverUnicast():
                self._views.deliver(effect, self._clock())
            case LogEvent():
                self._log.write(effect)
            case _:
                assert_never(effect)
