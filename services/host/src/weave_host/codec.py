"""The stored state and the document of the mesh (docs/formats.md)."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from ipaddress import ip_network

from google.protobuf.message import DecodeError

from weave.host.v1 import state_pb2
from weave.host.v1.state_pb2 import Container, Name, Names, State
from weave_host.core.addresses import bare
from weave_host.core.names import MAX_NAMES, Claim, Entry, parse_name
from weave_model.errors import Unsupported

VERSION = 1
TOPIC = "names"
_SHORT_ID = re.compile(r"[a-zA-Z0-9_.:-]{0,12}")


def write_names(entries: Iterable[Entry], claims: Iterable[Claim] = ()) -> bytes:
    """The document of this host."""
    names = [Name(**entry._asdict()) for entry in entries]
    return Names(version=VERSION, names=names, claims=write_claims(claims)).SerializeToString()


def read_names(payload: bytes) -> tuple[list[Entry], list[Claim]]:
    """Reads the document of a peer. Raises ValueError."""
    try:
        document = Names.FromString(payload)
    except DecodeError as error:
        raise ValueError("the names cannot be parsed") from error
    if document.version != VERSION:
        raise ValueError(f"the names have version {document.version}, not {VERSION}")
    if max(len(document.names), len(document.claims)) > MAX_NAMES:
        raise ValueError(f"a host may have {MAX_NAMES} names")
    if not all(_SHORT_ID.fullmatch(each.container) for each in document.names):
        raise ValueError("a container id is not valid")
    return list(map(_entry, document.names)), read_claims(document.claims)


def write_claims(claims: Iterable[Claim]) -> list[state_pb2.Claim]:
    """Equal sets give equal lists."""
    return [state_pb2.Claim(**each._asdict()) for each in sorted(claims)]


def read_claims(claims: Iterable[state_pb2.Claim]) -> list[Claim]:
    """The claims of a document or of the state."""
    return [Claim(each.project, each.name) for each in claims]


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


def _entry(name: Name) -> Entry:
    subnet = name.subnet and str(ip_network(name.subnet[:64]))
    address = bare(name.address[:64])
    return Entry(parse_name(name.name), address, name.container, name.project, subnet, name.primary)
