"""The stored state and the document of the mesh (docs/formats.md)."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping

from google.protobuf.message import DecodeError

from weave.host.v1.state_pb2 import Container, Name, Names, State
from weave_host.core.addresses import bare
from weave_host.core.names import MAX_NAMES, Entry, parse_name
from weave_model.errors import Unsupported

VERSION = 1
TOPIC = "names"
_SHORT_ID = re.compile(r"[a-zA-Z0-9_.:-]{0,12}")


def write_names(entries: Iterable[Entry]) -> bytes:
    """The document of this host."""
    names = [Name(**entry._asdict()) for entry in entries]
    return Names(version=VERSION, names=names).SerializeToString()


def read_names(payload: bytes) -> list[Entry]:
    """Reads the document of a peer. Raises ValueError."""
    try:
        document = Names.FromString(payload)
    except DecodeError as error:
        raise ValueError("the names cannot be parsed") from error
    if document.version != VERSION:
        raise ValueError(f"the names have version {document.version}, not {VERSION}")
    if len(document.names) > MAX_NAMES:
        raise ValueError(f"a host may have {MAX_NAMES} names")
    if not all(_SHORT_ID.fullmatch(each.container) for each in document.names):
        raise ValueError("a container id is not valid")
    return [Entry(parse_name(n.name), bare(n.address[:64]), n.container) for n in document.names]


def write_state(containers: Mapping[str, Container]) -> bytes:
    """Equal states give equal bytes."""
    filled = {key: each for key, each in containers.items() if each.ByteSize()}
    return State(version=VERSION, containers=filled).SerializeToString(deterministic=True)


def read_state(content: bytes) -> dict[str, Container]:
    """Raises DecodeError, or Unsupported for the state of a later release."""
    state = State.FromString(content)
    if state.version > VERSION:
        raise Unsupported(f"the stored state has version {state.version}: use a later release")
    return dict(state.containers)
