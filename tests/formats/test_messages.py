"""Recorded documents, frames of the CNI executable, and lines between router and sleeve."""

import json
from pathlib import Path

import pytest

from tests.formats.recorded import NEWEST, each_sample, raw
from weave_cni_shim.addresses.delegations import Delegations
from weave_cni_shim.core.call import Command, parse_call
from weave_cni_shim.core.frame import HEADER_BYTES, decode_request, encode_request
from weave_gossip.codec.facts import FactsCodec
from weave_gossip.codec.frames import decode_document
from weave_ipam.codec import documents as ipam
from weave_ipam.core.values.documents import Unreadable
from weave_model import wireguard
from weave_router.features.egress import codec as egress
from weave_router.features.multicast import codec as groups
from weave_router.node import codec as router
from weave_runtime.store import unreadable

READERS = {
    "peers": FactsCodec().decode_facts,
    "links": FactsCodec().decode_links,
    "endpoints": router.read_endpoint,
    "paths": router.read_reach,
}


def stored_del(sample):
    [frame] = map(bytes.fromhex, sample["node"]["frames"])
    return frame, decode_request(frame[:HEADER_BYTES], frame[HEADER_BYTES:])


@each_sample()
def test_each_document_is_read_by_its_consumer(sample):
    entries = raw(sample["node"]["gossip"])
    documents = [decode_document(entries[key]) for key in entries if "/" in key]

    assert {each.id.topic for each in documents} >= {"peers", "endpoints", "ring"}
    for each in documents:
        read = READERS.get(each.id.topic)
        value = read(each.payload) if read else ipam.decode_document(each.id.topic, each.payload)
        assert not isinstance(value, Unreadable)


@each_sample()
def test_frame_of_the_executable(sample):
    frame, request = stored_del(sample)

    assert parse_call(request).command is Command.DEL
    assert encode_request(request) == frame


@pytest.mark.parametrize("is_replaced", [False, True])
async def test_stored_del_of_a_newer_version_is_kept(is_replaced, tmp_path, caplog):
    frame, request = stored_del(NEWEST)
    key, newer = parse_call(request).key, frame[:4] + b"\0\x09" + frame[6:]
    delegations = Delegations(tmp_path / "delegated")
    await delegations.note(key, request)
    next(tmp_path.glob("delegated/*")).write_bytes(newer)

    if is_replaced:
        await delegations.note(key, request)
    else:
        delegations.forget(key)

    [kept] = map(Path, unreadable.files(tmp_path))
    assert kept.read_bytes() == newer
    assert "frame version 9" in caplog.records[-1].reason


@each_sample("sleeve")
def test_lines_between_router_and_sleeve(sample):
    setup, state = (line.encode() for line in sample["sleeve"])

    written = [
        wireguard.encode_setup(wireguard.decode_setup(setup)),
        wireguard.encode_state(wireguard.decode_state(state)),
    ]

    assert list(map(json.loads, written)) == list(map(json.loads, NEWEST["sleeve"]))


@each_sample("groups")
def test_document_of_multicast_groups(sample):
    document = groups.read(bytes.fromhex(sample["groups"]))

    assert str(document.address) == "10.32.0.9/32"
    assert list(map(str, document.groups)) == ["239.1.1.1/32", "ff15::1/128"]
    assert groups.write(document).hex() == NEWEST["groups"]


@each_sample("link-local groups")
def test_document_with_a_link_local_group(sample):
    document = groups.read(bytes.fromhex(sample["link-local groups"]))

    assert list(map(str, document.groups)) == ["ff15::1/128", "ff02::fb/128"]
    assert groups.write(document).hex() == NEWEST["link-local groups"]


@each_sample("egress")
def test_messages_of_egress(sample):
    document = egress.read(bytes.fromhex(sample["egress"]["document"]))

    assert {str(each): rank for each, rank in document.claims.items()} == {"192.0.2.10/32": 7}
    assert egress.read_receipt(bytes.fromhex(sample["egress"]["receipt"])) == document.serial
    assert egress.write(document).hex() == NEWEST["egress"]["document"]
