"""Stores the DELs of attachments whose addresses come from another IPAM plugin.

The plugin releases its addresses only for a DEL with the right configuration. A runtime that lost
its state never sends this DEL, so the collector does.
"""

from __future__ import annotations

import asyncio
import hashlib
import logging
from pathlib import Path

from weave_cni_shim.core.call import Call, parse_call
from weave_cni_shim.core.failure import CniError
from weave_cni_shim.core.frame import (
    HEADER_BYTES,
    FrameError,
    Request,
    decode_request,
    encode_request,
)
from weave_model.attachment import AttachmentKey
from weave_runtime.filesystem.files import replace_file
from weave_runtime.store import unreadable

log = logging.getLogger(__name__)


class Delegations:
    """The stored DELs of one node. Each is a file."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    async def note(self, key: AttachmentKey, removal: Request) -> None:
        """Stores the DEL of an attachment. If the disk fails, this only logs a warning."""
        try:
            await asyncio.to_thread(self._write, key, encode_request(removal))
        except OSError as error:
            log.warning(
                "cannot store a DEL; if the runtime loses it, its address leaks: %s",
                error.strerror,
                extra={"attachment": str(key)},
            )

    def of(self, key: AttachmentKey) -> Call | None:
        """The stored DEL of an attachment. None if its addresses do not
        come from another plugin."""
        try:
            call = _parse(self._path(key).read_bytes())
        except FileNotFoundError:
            return None
        except (FrameError, CniError, OSError) as error:
            log.warning("cannot read a stored DEL: %s", error, extra={"attachment": str(key)})
            return None
        return call if call.key == key else None

    def forget(self, key: AttachmentKey) -> None:
        """Removes the DEL of an attachment that is gone. Idempotent. A disk error
        does not fail the caller."""
        try:
            self._keep_unreadable(key)
            self._path(key).unlink(missing_ok=True)
        except OSError as error:
            log.warning("cannot remove a stored DEL: %s", error, extra={"attachment": str(key)})

    def _write(self, key: AttachmentKey, data: bytes) -> None:
        self._keep_unreadable(key)
        replace_file(self._path(key), data)

    def _keep_unreadable(self, key: AttachmentKey) -> None:
        """Copies a file that cannot be read, before it is replaced or removed. Raises OSError."""
        try:
            data = self._path(key).read_bytes()
        except FileNotFoundError:
            return
        try:
            _parse(data)
        except (FrameError, CniError) as error:
            unreadable.keep(self._folder.parent, f"delegated/{key}", data, str(error))

    def _path(self, key: AttachmentKey) -> Path:
        # Network names can be longer than file names.
        return self._folder / f"{hashlib.sha256(str(key).encode()).hexdigest()}.del"


def _parse(data: bytes) -> Call:
    return parse_call(decode_request(data[:HEADER_BYTES], data[HEADER_BYTES:]))
