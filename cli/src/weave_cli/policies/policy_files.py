"""Reads the files and folders that `kubectl apply -f` would read."""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import nullcontext, suppress
from pathlib import Path
from typing import Any

from weave.npc.v1 import npc_pb2
from weave_cli.console.failure import Unusable
from weave_cli.console.text import printable
from weave_cli.policies.kubernetes_yaml import MARK, MAX_BYTES, Reader, decode, number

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
_NOT_SPACE = re.compile(r"\S")


def read(paths: Sequence[str], *, recursive: bool = False) -> list[Document]:
    """All documents as JSON. `-` is the standard input. Raises Unusable."""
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


def of_text(text: str) -> list[Document]:
    """The same for YAML in memory."""
    return list(_documents("the suggestion", text.encode(), Reader()))


def _files(path: str, recursive: bool) -> list[str]:
    if path == "-" or not Path(path).is_dir():
        return [path]
    inside = Path(path).rglob("*") if recursive else Path(path).iterdir()
    files = sorted(each for each in inside if each.suffix in _SUFFIXES and not each.is_dir())
    if not files:
        raise Unusable(f"{path}: no file ends in {', '.join(_SUFFIXES)}; -R also reads subfolders")
    return list(map(str, files))


def _documents(name: str, data: bytes, reader: Reader) -> Iterator[Document]:
    text = decode(name, data)[0].removeprefix(MARK)
    count = 1
    try:
        for found in _json_objects(text) or reader.documents(text):
            if found is not None:
                as_json = json.dumps(_needed(found)).encode()
                yield Document(place=f"{name}: document {count}", object=as_json)
            count += 1
    except (ValueError, RecursionError) as error:
        raise Unusable(f"{name}: document {count}: {error}") from error


def _json_objects(text: str) -> list[object]:
    """Objects that follow each other, as jq prints them. Empty: the text is something else."""
    decoder = json.JSONDecoder(parse_float=number)
    found, end = [], 0
    with suppress(ValueError, RecursionError):
        while start := _NOT_SPACE.search(text, end):
            value, end = decoder.raw_decode(text, start.start())
            found.append(value)
            # npc refuses this one, and needs none after it.
            if start[0] == "{" and "kind" not in value:
                break
            if start[0] != "{":
                return []
        return found
    return []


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
