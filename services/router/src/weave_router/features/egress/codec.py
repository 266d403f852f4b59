"""The messages of the topics `egress` and `egress-receipts`. Raises weave_model.errors.Invalid."""

from __future__ import annotations

from google.protobuf.message import DecodeError

from weave.router.v1 import documents_pb2
from weave_model.egress import MAX_ADDRESSES, MAX_ENTRIES
from weave_model.errors import Invalid
from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_router.features.egress.core.gateways import Document

TOPIC = "egress"
TOPIC_RECEIPTS = "egress-receipts"
VERSION = 1
# Far more than a node has. Each one takes an element of two sets on the gateway.
MAX_POD_ADDRESSES = 16_384


def write(document: Document) -> bytes:
    """The payload."""
    by_selector: dict[str, list[bytes]] = {}
    for address, selectors in sorted(document.pods.items()):
        for selector in selectors:
            by_selector.setdefault(selector, []).append(address.to_bytes())
    return documents_pb2.Egress(
        version=VERSION,
        claims=[
            documents_pb2.Egress.Claim(address=address.to_bytes(), rank=rank)
            for address, rank in sorted(document.claims.items())
        ],
        pods=[
            documents_pb2.Egress.Selection(selector=selector, addresses=addresses)
            for selector, addresses in sorted(by_selector.items())
        ],
        relays=sorted(map(bytes, document.relays)),
        serial=document.serial,
    ).SerializeToString()


def read(payload: bytes) -> Document:
    """A peer's document."""
    try:
        message = documents_pb2.Egress.FromString(payload)
        if message.version != VERSION:
            raise Invalid(f"egress has version {message.version}; this release reads {VERSION}")
        _check_count(len(message.claims), MAX_ENTRIES * MAX_ADDRESSES, "egress addresses")
        _check_count(len(message.pods), MAX_ENTRIES, "selectors")
        _check_count(sum(len(each.addresses) for each in message.pods), MAX_POD_ADDRESSES, "pods")
        pods: dict[Prefix, frozenset[str]] = {}
        for selection in message.pods:
            for address in map(_address, selection.addresses):
                pods[address] = pods.get(address, frozenset()) | {selection.selector}
        claims = {_address(claim.address): claim.rank for claim in message.claims}
        return Document(claims, pods, frozenset(map(PeerName, message.relays)), message.serial)
    except (DecodeError, ValueError) as error:
        raise Invalid(f"egress cannot be read: {error}") from error


def write_receipt(serial: int) -> bytes:
    """The payload that confirms a document."""
    return documents_pb2.EgressReceipt(serial=serial).SerializeToString()


def read_receipt(payload: bytes) -> int:
    """The serial of the confirmed document."""
    try:
        return documents_pb2.EgressReceipt.FromString(payload).serial
    except DecodeError as error:
        raise Invalid(f"a receipt cannot be read: {error}") from error


def _check_count(count: int, most: int, what: str) -> None:
    if count > most:
        raise Invalid(f"{count} {what}, at most {most} are allowed")


def _address(raw: bytes) -> Prefix:
    return Prefix.from_bytes(raw, len(raw) * 8)
