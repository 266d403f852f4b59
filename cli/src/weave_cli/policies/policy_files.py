"""Reads the files and folders that `kubectl apply -f` would read."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import nullcontext
from pathlib import Path
from typing import Any

from weave.npc.v1 import npc_pb2
from weave_cli.console.failure import Unusable
from weave_cli.console.terminal import warn
from weave_cli.console.text import printable
from weave_cli.policies.kubernetes_yaml import MARK, MAX_BYTES, Reader, decode, lines_of
from weave_cli.policies.record import words
lazy from weave_policy import network_policy
lazy from weave_policy.files.manifests import Found, Mistake, objects_in
lazy from weave_policy.policy import Direction

Document = npc_pb2.DryRunRequest.Document

# It fits into a gRPC message.
_MAX_SENT = 3 << 20
_SUFFIXES = (".yaml", ".yml", ".json")
_METADATA = dict.fromkeys(("name", "namespace", "labels"))
_POD = {"metadata": _METADATA, "spec": {"hostNetwork": None, "containers": {"ports": None}}}
_WORKLOAD = {"metadata": _METADATA, "spec": {"template": _POD}}
# The fields that a dry run needs, by kind.
_SELECTED: Mapping[str, Mapping[str, Any]] = {
    "Namespace": {"metadata": _METADATA},
    "Pod": _POD,
    "CronJob": {"metadata": _METADATA, "spec": {"jobTemplate": _WORKLOAD}},
    **dict.fromkeys(("Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "Job"), _WORKLOAD),
}
_MOST_NOTES = 20


def read(paths: Sequence[str], *, recursive: bool = False) -> list[Document]:
    """All documents as JSON. `-` is the standard input. It prints notes, and raises Unusable."""
    reader, left = Reader(), MAX_BYTES
    found: list[Document] = []
    try:
        for file in (file for path in paths for file in _files(path, recursive)):
            name = "standard input" if file == "-" else printable(file)
            with nullcontext(sys.stdin.buffer) if file == "-" else Path(file).open("rb") as stream:
                data = stream.read(left + 1)
            left -= len(data)
            if left < 0:
                raise Unusable(f"{name}: the input has more than {MAX_BYTES >> 20} MiB")
            found += _documents(name, data, reader)
    except OSError as error:
        raise Unusable(f"{error.filename or 'the input'}: {error.strerror}") from error
    if sum(each.ByteSize() for each in found) > _MAX_SENT:
        raise Unusable(f"the policies have more than {_MAX_SENT >> 20} MiB: give fewer files")
    return found


def of_objects(objects: Iterable[object]) -> list[Document]:
    """The same for objects in memory."""
    return [_document("the suggestion", *each) for each in enumerate(objects, 1)]


def checked(name: str, text: str, reader: Reader) -> Iterator[tuple[Any, list[Found]]]:
    """Yields each document with its objects, and then prints a note for each part without an
    effect. An empty document is None. Raises ValueError, which begins with the line."""
    known, idle = len(reader.repeated), []
    for at, document in enumerate(reader.documents(text)):
        try:
            found = [] if document is None else list(objects_in(document))
        except Mistake as error:
            raise ValueError(f"line {lines_of(text, [(at, error.path)])[0]}: {error}") from error
        idle += [(at, (*each.path, "spec", way)) for each in found for way in _idle(each)]
        yield document, found
    notes = [
        (n, f"a second `{key:.80}` replaces the first") for n, key, _ in reader.repeated[known:]
    ]
    notes += (
        (line, f"the {path[-1]} rules have no effect, because policyTypes lacks that direction")
        for line, (_, path) in zip(lines_of(text, idle), idle, strict=True)
    )
    for line, note in sorted(notes)[:_MOST_NOTES]:
        warn(printable(f"note: {name}: line {line}: {note}"))
    if len(notes) > _MOST_NOTES:
        warn(f"note: {name}: {len(notes) - _MOST_NOTES} more parts have no effect")


def _idle(found: Found) -> list[str]:
    is_plain = found.is_policy and found.raw["kind"] == network_policy.KIND
    spec = (is_plain and found.raw.get("spec")) or {}
    types = spec.get("policyTypes")
    return [each for each in Direction if types and spec.get(each) and each.title() not in types]


def _files(path: str, recursive: bool) -> list[str]:
    if path == "-" or not Path(path).is_dir():
        return [path]
    inside = sorted(Path(path).rglob("*") if recursive else Path(path).iterdir())
    # To open a pipe would wait for its writer.
    files = {each: None for each in inside if each.suffix in _SUFFIXES and each.is_file()}
    if not files:
        raise Unusable(f"{path}: no file ends in {', '.join(_SUFFIXES)}; -R also reads subfolders")
    entered = {each for each in inside if recursive and each.is_dir(follow_symlinks=False)}
    if others := [each for each in inside if each not in files and each not in entered]:
        names = words.few([str(each.relative_to(path)) for each in others])
        warn(printable(f"note: {path}: not read: {names}"))
    return list(map(str, files))


def _documents(name: str, data: bytes, reader: Reader) -> Iterator[Document]:
    count = 1
    try:
        for document, _ in checked(name, decode(name, data)[0].removeprefix(MARK), reader):
            if document is not None:
                yield _document(name, count, document)
            count += 1
    except ValueError as error:
        raise Unusable(f"{name}: document {count}: {printable(str(error))}") from error


def _document(name: str, count: int, found: object) -> Document:
    return Document(place=f"{name}: document {count}", object=json.dumps(_needed(found)).encode())


def _needed(found: object) -> object:
    """Of other kinds, only what policies select leaves this machine. They may be Secrets."""
    if not isinstance(found, dict) or str(found.get("kind")).endswith("NetworkPolicy"):
        return found
    if found.get("kind") in ("NetworkPolicyList", "ClusterNetworkPolicyList"):
        return found
    kept = {key: found[key] for key in ("apiVersion", "kind") if key in found}
    if isinstance(items := found.get("items"), list):
        kept["items"] = list(map(_needed, items))
    if isinstance(metadata := found.get("metadata"), dict):
        kept["metadata"] = {"name": metadata.get("name")}
    return kept | _part(found, _SELECTED.get(str(found.get("kind")), {}))


def _part(found: Any, shape: Mapping[str, Any] | None) -> Any:
    """Only the fields that `shape` has. None stands for all."""
    if shape is None or not isinstance(found, dict | list):
        return found
    if isinstance(found, list):
        return [_part(each, shape) for each in found]
    return {key: _part(found[key], inner) for key, inner in shape.items() if key in found}
