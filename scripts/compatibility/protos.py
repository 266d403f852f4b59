"""Finds changes of proto/weave that break clients, peers or stored state of the last release.

Clients call by name, and JSON has names. Peers and stored records have numbers. So neither may
change. A removed field or enum value must be reserved, so that no later one gets its number.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import TypeVar

from google.protobuf.descriptor_pb2 import (
    DescriptorProto,
    EnumDescriptorProto,
    FieldDescriptorProto,
    FileDescriptorProto,
    MethodDescriptorProto,
)

from scripts.site.interfaces import descriptors

Named = TypeVar("Named", DescriptorProto, EnumDescriptorProto, MethodDescriptorProto)


def breaks(old: Path, new: Path) -> Iterator[str]:
    """One line for each change that breaks something. New parts break nothing."""
    before, now = (_Interface(descriptors(tree / "proto")) for tree in (old, new))
    for name, method in before.methods.items():
        yield from _method_changes(name, method, now.methods.get(name))
    for name, message in before.messages.items():
        yield from _message_changes(name, message, now.messages.get(name))
    for name, enum in before.enums.items():
        yield from _enum_changes(name, enum, now.enums.get(name))


class _Interface:
    """All RPCs, messages and enums by their full names, whatever file they are in."""

    def __init__(self, files: Iterable[FileDescriptorProto]) -> None:
        self.methods: dict[str, MethodDescriptorProto] = {}
        self.messages: dict[str, DescriptorProto] = {}
        self.enums: dict[str, EnumDescriptorProto] = {}
        for file in files:
            for service in file.service:
                self.methods |= _by_name(f"{file.package}.{service.name}/", service.method)
            self._add(f"{file.package}.", file.message_type, file.enum_type)

    def _add(
        self,
        outer: str,
        messages: Iterable[DescriptorProto],
        enums: Iterable[EnumDescriptorProto],
    ) -> None:
        self.enums |= _by_name(outer, enums)
        for name, message in _by_name(outer, messages).items():
            self.messages[name] = message
            self._add(f"{name}.", message.nested_type, message.enum_type)


def _by_name(outer: str, parts: Iterable[Named]) -> dict[str, Named]:
    return {f"{outer}{part.name}": part for part in parts}


def _method_changes(
    name: str, old: MethodDescriptorProto, new: MethodDescriptorProto | None
) -> Iterator[str]:
    if new is None:
        yield f"{name} was removed"
        return
    for part in ("input_type", "output_type", "client_streaming", "server_streaming"):
        before, now = getattr(old, part), getattr(new, part)
        if before != now:
            yield f"{name}: {part.replace('_', ' ')} was {before}, and is {now}"


def _message_changes(name: str, old: DescriptorProto, new: DescriptorProto | None) -> Iterator[str]:
    if new is None:
        yield f"{name} was removed"
        return
    fields = {field.number: field for field in new.field}
    # The end of a range does not belong to it.
    reserved = [range(each.start, each.end) for each in new.reserved_range]
    for field in old.field:
        yield from _field_changes(f"{name}.{field.name}", old, field, new, fields, reserved)
    for each in old.reserved_range:
        for number in range(each.start, each.end):
            if number in fields:
                yield f"{name}.{fields[number].name} has the number {number}, which was reserved"


def _field_changes(
    name: str,
    old_message: DescriptorProto,
    old: FieldDescriptorProto,
    new_message: DescriptorProto,
    fields: Mapping[int, FieldDescriptorProto],
    reserved: Iterable[range],
) -> Iterator[str]:
    new = fields.get(old.number)
    if new is None:
        if not any(old.number in each for each in reserved):
            yield f"{name} was removed: add `reserved {old.number};`"
        return
    if new.name != old.name:
        yield f"{name}: its number {old.number} belongs to {new.name} now"
        return
    if (before := _shape(old_message, old)) != (now := _shape(new_message, new)):
        yield f"{name} was {before}, and is {now}"


def _shape(message: DescriptorProto, field: FieldDescriptorProto) -> str:
    """The type of a field as a client sees it: `repeated string`, `uint32 in oneof event`."""
    kind = field.type_name.removeprefix(".")
    kind = kind or FieldDescriptorProto.Type.Name(field.type).removeprefix("TYPE_").lower()
    if field.label == FieldDescriptorProto.LABEL_REPEATED:
        return f"repeated {kind}"
    if field.proto3_optional:
        return f"optional {kind}"
    if field.HasField("oneof_index"):
        return f"{kind} in oneof {message.oneof_decl[field.oneof_index].name}"
    return kind


def _enum_changes(
    name: str, old: EnumDescriptorProto, new: EnumDescriptorProto | None
) -> Iterator[str]:
    if new is None:
        yield f"{name} was removed"
        return
    names = {value.number: value.name for value in new.value}
    for value in old.value:
        now = names.get(value.number)
        # Here the end of a range belongs to it.
        if now is None and not any(r.start <= value.number <= r.end for r in new.reserved_range):
            yield f"{name}: {value.name} was removed: add `reserved {value.number};`"
        elif now is not None and now != value.name:
            yield f"{name}: {value.name} is called {now} now"
