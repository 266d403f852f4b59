"""Converts the records of format 1, in which addresses are bytes. See docs/formats.md.

The content tells the format. A prefix of format 1 begins with a line feed, which no address in text
does. And only a node record of format 2 has the mode of encryption.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress

from google.protobuf.message import DecodeError, Message

from weave.router.v1.format1_pb2 import Format1
from weave.router.v1.state_pb2 import AttachmentRecord, NodeRecord
from weave.types.v1.types_pb2 import Route
from weave_model.prefix import Prefix, address_from_bytes, format_address


def changes(entries: Mapping[str, bytes]) -> dict[str, bytes | None]:
    """The new value of each record of format 1."""
    converted: dict[str, AttachmentRecord] = {}
    taken: set[str] = set()
    for key, value in entries.items():
        if key.startswith("attachment/"):
            try:
                converted[key] = _attachment(value)
            except DecodeError, ValueError:
                with suppress(DecodeError):
                    taken.update(AttachmentRecord.FromString(value).attachment.addresses)
    # A release that skipped old records has not removed them with their pods. So a later pod may
    # have the address.
    found = {
        key: record.SerializeToString() if taken.isdisjoint(record.attachment.addresses) else None
        for key, record in converted.items()
    }
    with suppress(DecodeError, ValueError):
        found["node"] = _node(entries.get("node", b"")).SerializeToString()
    return found


def _attachment(value: bytes) -> AttachmentRecord:
    old = Format1.AttachmentRecord.FromString(value)
    if not old.attachment.addresses:
        raise ValueError("not format 1")
    record = AttachmentRecord(routes=map(_route, old.routes))
    record.attachment.addresses.extend(map(_prefix, old.attachment.addresses))
    record.attachment.routes.extend(map(_route, old.attachment.routes))
    record.attachment.mac = old.attachment.mac.hex(":")
    _move_other_fields(old.attachment, record.attachment)
    _move_other_fields(old, record)
    return record


def _node(value: bytes) -> NodeRecord:
    old = Format1.NodeRecord.FromString(value)
    if old.HasField("encryption") or not (old.underlay_addresses or old.overlay_addresses):
        raise ValueError("not format 1")
    record = NodeRecord(
        underlay_addresses=map(_address, old.underlay_addresses),
        overlay_addresses=[_address(each.address) for each in old.overlay_addresses],
    )
    _move_other_fields(old, record)
    return record


def _move_other_fields(old: Message, new: Message) -> None:
    """The fields that format1.proto leaves out are the same in both formats."""
    for field, _ in old.ListFields():
        old.ClearField(field.name)
    new.MergeFromString(old.SerializeToString())


def _route(old: Format1.Route) -> Route:
    gateway = _address(old.gateway) if old.gateway else ""
    return Route(destination=_prefix(old.destination), gateway=gateway)


def _prefix(old: Format1.Prefix) -> str:
    return str(Prefix.from_bytes(old.address, old.length))


def _address(raw: bytes) -> str:
    return format_address(*address_from_bytes(raw))
