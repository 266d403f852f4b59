"""The document of a node's pods: complete, bounded, and read with care."""

from __future__ import annotations

import random
import zlib
from dataclasses import replace

import pytest

from weave.npc.v1 import documents_pb2 as pb
from weave_model.errors import Invalid
from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_npc.core.pods.documents import Head
from weave_npc.pods import pod_documents
from weave_policy.facts import NamedPort, Pod, PodKey, Protocol

HEAD = Head("n1", 7)
PEER = PeerName(b"\x02\0\0\0\0\x0a")
WEB = Pod(
    PodKey("shop", "web"),
    {"app": "web", "tier": "front"},
    (Prefix.parse("10.32.0.5"), Prefix.parse("fd00::5")),
    (NamedPort("http", Protocol.TCP, 8080),),
    node="n1",
)


def labelled(number: int, labels: int) -> Pod:
    """A pod with labels that cannot be compressed well."""
    rng = random.Random(number)
    texts = {f"label-{each}": f"{rng.getrandbits(240):x}" for each in range(labels)}
    return Pod(PodKey("shop", f"pod-{number}"), texts, (Prefix.parse(f"10.32.1.{number}"),))


def test_pods_come_back_as_they_were_under_the_name_of_their_peer() -> None:
    document, left_out = pod_documents.write(HEAD, [WEB])

    pods = pod_documents.Reader().pods(PEER, document)

    assert left_out == []
    assert pod_documents.Reader().head(document) == HEAD
    assert pods == [replace(WEB, key=PodKey("shop", "web", str(PEER)))]


def test_same_pods_give_the_same_document() -> None:
    other = replace(WEB, labels=dict(reversed(list(WEB.labels.items()))))

    assert pod_documents.write(HEAD, [WEB]) == pod_documents.write(HEAD, [other])


@pytest.mark.parametrize("labels", [3000, 60000])
def test_pod_with_too_many_labels_is_left_out_alone(labels: int) -> None:
    pods = [labelled(1, 5), labelled(2, labels), labelled(3, 5)]

    document, left_out = pod_documents.write(HEAD, pods)

    assert left_out == [pods[1]]
    assert len(document) <= pod_documents.MAX_DOCUMENT_BYTES
    read = pod_documents.Reader().pods(PEER, document)
    assert [pod.key.name for pod in read] == ["pod-1", "pod-3"]


def test_document_holds_the_pods_of_a_full_node() -> None:
    pods = [replace(WEB, key=PodKey("shop", f"web-{number}")) for number in range(1100)]

    document, _ = pod_documents.write(HEAD, pods)

    assert len(pod_documents.Reader().pods(PEER, document)) == len(pods)


def test_encoded_pods_follow_changes() -> None:
    encoded: pod_documents.Encoded = {}
    pod_documents.write(HEAD, [WEB, labelled(1, 1), labelled(2, 1)], encoded)
    pods = [WEB, labelled(1, 2)]

    assert pod_documents.write(HEAD, pods, encoded) == pod_documents.write(HEAD, pods)
    assert len(encoded) == len(pods)


def test_node_without_pods_has_a_document() -> None:
    document, _ = pod_documents.write(HEAD, [])

    assert pod_documents.Reader().pods(PEER, document) == []


def packed(*pods: pb.NodePods.Pod) -> bytes:
    return zlib.compress(pb.NodePods(pods=pods).SerializeToString())


@pytest.mark.parametrize(
    "document",
    [
        b"",
        b"text",
        zlib.compress(b"\xff\xff"),
        zlib.compress(bytes(pod_documents.MAX_TEXT_BYTES + 1)),
        packed(*[pb.NodePods.Pod()] * (pod_documents.MAX_PODS + 1)),
        packed(pb.NodePods.Pod(addresses=[b"123"])),
        packed(pb.NodePods.Pod(addresses=[b"1234"] * 3)),
        packed(pb.NodePods.Pod(name="a\nb")),
        packed(pb.NodePods.Pod(labels=["a", "\x1b[31m"])),
        packed(pb.NodePods.Pod(labels=["a"])),
        packed(pb.NodePods.Pod(ports=[pb.NodePods.Port(name="a", protocol="TCP", number=1 << 16)])),
        packed(pb.NodePods.Pod(ports=[pb.NodePods.Port(name="a", protocol="ICMP", number=1)])),
    ],
    ids=[
        *("empty", "no zlib", "no protobuf", "too large", "too many pods", "no address"),
        *("too many addresses", "name", "label", "half a label", "port", "protocol"),
    ],
)
def test_unreadable_document_is_refused(document: bytes) -> None:
    with pytest.raises(Invalid):
        pod_documents.Reader().pods(PEER, document)
