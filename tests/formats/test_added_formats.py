"""The parts `fields`, `lookups` and `fallback` of the samples are read whole, and written alike."""

import contextlib
import zlib

import pytest

from tests.formats import added_formats as given
from tests.formats.recorded import NEWEST, each_sample
from tests.formats.small_formats import PEER
from tests.kernel.namespaces import netns
from weave_gossip.codec.facts import FactsCodec
from weave_host import codec
from weave_model.attachment import AttachmentKey
from weave_model.subnets import origin_of
from weave_netlink import policy_table
from weave_netlink.transactions import TransactionSocket
from weave_npc.kernel.table import PolicyTable
from weave_npc.pods import pod_documents
from weave_runtime.filesystem.files import replace_file


def unpacked(fields):
    """Another zlib may compress differently."""
    return fields | {"pods": zlib.decompress(bytes.fromhex(fields["pods"]))}


def test_newest_fields_are_written():
    assert unpacked(given.fields()) == unpacked(NEWEST["fields"])


@each_sample("fields")
def test_cluster_of_a_peer_is_read(sample):
    assert FactsCodec().decode_facts(bytes.fromhex(sample["fields"]["facts"])) == given.FACTS


@each_sample("fields")
def test_projects_and_isolated_subnets_are_read(sample):
    fields = sample["fields"]

    assert codec.read_names(bytes.fromhex(fields["names"])) == given.NAMES
    assert codec.read_state(bytes.fromhex(fields["state"])) == given.CONTAINERS
    assert [origin_of(AttachmentKey(*each, "eth0")) for each in fields["isolated"]] == given.ORIGINS


@each_sample("fields")
def test_document_of_pods_is_read(sample):
    document, reader = bytes.fromhex(sample["fields"]["pods"]), pod_documents.Reader()

    head, [pod] = reader.head(document), reader.pods(PEER, document)

    assert (pod.labels, pod.addresses) == (given.POD.labels, given.POD.addresses)
    assert head in (given.HEAD, given.HEAD._replace(version=0, is_outdated=False))


@pytest.mark.kernel
@each_sample("lookups")
def test_lookups_are_adopted(sample):
    with netns("lookups") as node, contextlib.closing(node.call(PolicyTable)) as table:
        node.run("nft", sample["lookups"])

        assert set(table.lookups()) == given.LOOKUPS


@pytest.mark.kernel
@each_sample("fallback")
def test_fallback_closes_its_pod(sample, tmp_path):
    replace_file(tmp_path / policy_table.FALLBACK_FILE, bytes.fromhex(sample["fallback"]))
    found = policy_table.Fallback.read(tmp_path)
    with netns("fallback") as node, node.call(TransactionSocket) as kernel:
        policy_table.fall_back(kernel, found.requests)

        assert (found.identity, found.port) == (7, 9)
        assert "10.32.0.2" in node.run("nft", "list set inet weave-npc fallback-to4")
