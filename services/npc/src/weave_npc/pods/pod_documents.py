"""Converts the pods of one node to a document of the mesh (documents.proto) and back."""

from __future__ import annotations

import functools
import sys
import zlib
from collections.abc import Iterable, Sequence
from contextlib import suppress

from google.protobuf.message import DecodeError

from weave.npc.v1 import documents_pb2 as pb
from weave_model.errors import Invalid
from weave_model.peer import PeerName
from weave_model.prefix import Prefix, address_from_bytes
from weave_npc.core.pods.addresses import checksum
from weave_npc.core.pods.documents import Head, Listing
from weave_npc.core.pods.marks import Addresses
from weave_policy.facts import Labels, NamedPort, Pod, PodKey, Protocol
from weave_policy.sharing import shared_labels

# A node with 250 pods writes 11 KiB. Gossip has 64 MiB for the large documents of all peers.
MAX_DOCUMENT_BYTES = 64 << 10
MAX_TEXT_BYTES = 1 << 20
MAX_PODS = 2048
# One for each address family.
_MAX_ADDRESSES = 2
# The same for a pod with several interfaces, of which only the addresses are read.
_MAX_EARLY_ADDRESSES = 16
_MAX_NON_PODS = 512
_MAX_RETIRED = 256
_MAX_PORT = 0xFFFF
_SHARED = 16384

# Each pod with its part of a document. Joined messages of protobuf are one message.
Encoded = dict[PodKey, tuple[Pod, bytes]]


def write(
    head: Head, pods: Sequence[Pod], encoded: Encoded | None = None
) -> tuple[bytes, list[Pod]]:
    """The document, and the pods that are left out because it would be too large with them.

    The largest pods are left out first, so a pod with very many labels harms no other pod.
    `encoded` saves the next call the work for pods that have not changed.
    Retired pods displace no running pod.
    """
    parts = _parts(pods, {} if encoded is None else encoded)
    count = len(pods)
    by_size = sorted(range(count), key=lambda index: len(parts[index]))
    others = [address.to_bytes() for address in head.non_pods[:_MAX_NON_PODS]]
    retired = (_retired_message(*each) for each in list(head.retired.items())[-_MAX_RETIRED:])
    ended = sorted(retired, key=lambda each: each.ByteSize())
    while True:
        kept = sorted(by_size[: min(count, MAX_PODS)])
        first = pb.NodePods(node=head.node, non_pods=others, retired=ended, version=head.version)
        first.is_partial, first.is_outdated = len(kept) < len(pods), head.is_outdated
        text = first.SerializeToString() + b"".join(parts[i] for i in kept)
        if len(text) <= MAX_TEXT_BYTES:
            document = zlib.compress(text)
            if len(document) <= MAX_DOCUMENT_BYTES:
                return document, [pods[index] for index in sorted(by_size[len(kept) :])]
        if ended:
            del ended[len(ended) // 2 :]
        else:
            # A tenth less each time: this is rare, and each try costs milliseconds.
            count = len(kept) * 9 // 10


class Reader:
    """Reads documents of other nodes; pods with equal labels or ports share them."""

    def __init__(self) -> None:
        self._port = functools.lru_cache(maxsize=_SHARED)(_port)
        # The events of a node come in bursts.
        self.listing = functools.lru_cache(maxsize=32)(_listing)

    def head(self, payload: bytes) -> Head:
        """Raises Invalid."""
        message = _unpack(payload)
        retired = {
            (each.namespace, each.name, each.uid): _addresses(each.addresses[:_MAX_EARLY_ADDRESSES])
            for each in message.retired[:_MAX_RETIRED]
        }
        others, node = _addresses(message.non_pods[:_MAX_NON_PODS]), sys.intern(message.node)
        return Head(node, message.version, message.is_partial, message.is_outdated, others, retired)

    def pods(self, peer: PeerName, payload: bytes) -> list[Pod]:
        """Raises Invalid."""
        message = _unpack(payload)
        node, peer_text = message.node, str(peer)
        try:
            return [self._pod(each, node, peer_text) for each in message.pods]
        except ValueError as error:
            raise Invalid(f"the pods of a node cannot be read: {error}") from error

    def _pod(self, message: pb.NodePods.Pod, node: str, peer: str) -> Pod:
        if len(message.addresses) > _MAX_ADDRESSES:
            raise Invalid(f"a pod has {len(message.addresses)} addresses")
        return Pod(
            PodKey(_printable(message.namespace), _printable(message.name), peer),
            _labels(tuple(message.labels)),
            tuple(Prefix.host(*address_from_bytes(each)) for each in message.addresses),
            tuple([self._port(each.name, each.protocol, each.number) for each in message.ports]),
            node,
        )


def _listing(payload: bytes) -> Listing:
    """Empty for an unreadable document."""
    found: dict[tuple[str, str], tuple[int, Addresses]] = {}
    with suppress(Invalid, ValueError):
        for pod in _unpack(payload).pods:
            addresses = _addresses(pod.addresses[:_MAX_EARLY_ADDRESSES])
            found[pod.namespace, pod.name] = pod.uid_checksum, addresses
    return found


def _unpack(document: bytes) -> pb.NodePods:
    """Raises Invalid."""
    unpacker = zlib.decompressobj()
    try:
        text = unpacker.decompress(document, MAX_TEXT_BYTES)
        if not unpacker.eof:
            raise Invalid(f"the pods of a node take more than {MAX_TEXT_BYTES} bytes")
        message = pb.NodePods.FromString(text)
    except (zlib.error, DecodeError, ValueError) as error:
        raise Invalid(f"the pods of a node cannot be read: {error}") from error
    if len(message.pods) > MAX_PODS:
        raise Invalid(f"a node has {len(message.pods)} pods, more than {MAX_PODS}")
    return message


def _addresses(listed: Iterable[bytes]) -> Addresses:
    return tuple([Prefix.host(*address_from_bytes(raw)) for raw in listed if len(raw) in (4, 16)])


def _parts(pods: Sequence[Pod], encoded: Encoded) -> list[bytes]:
    before = encoded.copy()
    encoded.clear()
    for pod in pods:
        entry = before.get(pod.key)
        if entry is None or entry[0] is not pod:
            entry = pod, pb.NodePods(pods=[_message(pod)]).SerializeToString()
        encoded[pod.key] = entry
    return [encoded[pod.key][1] for pod in pods]


def _message(pod: Pod) -> pb.NodePods.Pod:
    return pb.NodePods.Pod(
        namespace=pod.key.namespace,
        name=pod.key.name,
        labels=[text for label in sorted(pod.labels.items()) for text in label],
        addresses=[address.to_bytes() for address in pod.addresses],
        ports=[
            pb.NodePods.Port(name=port.name, protocol=port.protocol, number=port.number)
            for port in pod.ports
        ],
        uid_checksum=checksum(pod.uid),
    )


def _retired_message(pod: tuple[str, str, str], lost: Addresses) -> pb.NodePods.Retired:
    addresses = [address.to_bytes() for address in lost]
    return pb.NodePods.Retired(namespace=pod[0], name=pod[1], uid=pod[2], addresses=addresses)


def _port(name: str, protocol: str, number: int) -> NamedPort:
    if not 0 < number <= _MAX_PORT:
        raise ValueError(f"{number} is not a port")
    return NamedPort(_printable(name), Protocol(protocol), number)


def _labels(texts: tuple[str, ...]) -> Labels:
    known = list(map(_printable, texts))
    return shared_labels(tuple(zip(known[::2], known[1::2], strict=True)))


def _printable(text: str) -> str:
    """Names stand in logs. Raises ValueError."""
    if not text.isprintable():
        raise ValueError(f"{text!r} is not a name")
    return text
