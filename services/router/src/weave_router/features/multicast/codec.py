"""The document of the topic `groups`. Raises weave_model.errors.Invalid."""

from __future__ import annotations

from google.protobuf.message import DecodeError

from weave.router.v1 import documents_pb2
from weave_model.errors import Invalid
from weave_model.groups import is_carried, is_link_local
from weave_model.prefix import Prefix
from weave_router.features.multicast.core.groups import MAX_LOCAL, Document

TOPIC = "groups"
VERSION = 1


def write(document: Document) -> bytes:
    """The payload."""
    return documents_pb2.Groups(
        version=VERSION,
        address=document.address.to_bytes() if document.address else b"",
        groups=[group.to_bytes() for group in document.groups if not is_link_local(group)],
        link_local_groups=[group.to_bytes() for group in document.groups if is_link_local(group)],
    ).SerializeToString()


def read(payload: bytes) -> Document:
    """A peer's document, with each group once."""
    try:
        message = documents_pb2.Groups.FromString(payload)
    except DecodeError as error:
        raise Invalid(f"groups cannot be read: {error}") from error
    if message.version != VERSION:
        raise Invalid(f"groups have version {message.version}; this release reads {VERSION}")
    named = [*message.groups, *message.link_local_groups]
    if len(named) > MAX_LOCAL:
        raise Invalid(f"{len(named)} groups, at most {MAX_LOCAL} are allowed")
    groups = tuple(map(_address, dict.fromkeys(named)))
    if wrong := next((group for group in groups if not is_carried(group)), None):
        raise Invalid(f"{wrong} is not a group that pods can join")
    return Document(_address(message.address) if message.address else None, groups)


def _address(raw: bytes) -> Prefix:
    if len(raw) not in (4, 16):
        raise Invalid(f"an address has {len(raw)} bytes instead of 4 or 16")
    return Prefix.from_bytes(raw, len(raw) * 8)
