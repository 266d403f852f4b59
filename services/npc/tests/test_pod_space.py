"""Which addresses count as those of pods."""

from __future__ import annotations

import json
from types import SimpleNamespace

from weave_model.peer import PeerName
from weave_model.prefix import Family, Prefix
from weave_model.ring import OwnedBlock, RingView
from weave_npc.cluster import node_addresses
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.core.pods.documents import Head
from weave_npc.pods import pod_space
from weave_npc.pods.pod_space import CACHE, PodSpace
from weave_policy.facts import Node

NODE, HOST = PeerName(b"\x02\0\0\0\0\x0a"), PeerName(b"\x02\0\0\0\0\x0b")
LOW, HIGH = Prefix.parse("10.32.0.0/13"), Prefix.parse("10.40.0.0/13")
RING = RingView(Prefix.parse("10.32.0.0/12"), (OwnedBlock(LOW, NODE), OwnedBlock(HIGH, HOST)))
ASKED = "10.32.0.1", "10.32.0.2", "10.40.0.1", "10.48.0.1"


def unknown(folder, *, hosts=(), non_pods=None, has_ring=True, missing=""):
    rings = {Family.IPV4: RING} if has_ring else {}
    heads = {peer: Head(non_pods=each) for peer, each in (non_pods or {}).items()}
    of_peer = {peer: SimpleNamespace(head=head) for peer, head in heads.items()}
    mesh = SimpleNamespace(rings=rings, of_peer=of_peer)
    enforcement = Enforcement()
    PodSpace(folder, enforcement, mesh, lambda: missing, lambda: hosts, lambda: None).update()
    return [each for each in ASKED if enforcement.world.is_unknown(Prefix.parse(each))]


def test_containers_of_a_plain_host_are_not_unknown_pods(tmp_path):
    assert unknown(tmp_path, hosts={str(HOST)}) == ["10.32.0.1", "10.32.0.2"]


def test_peer_is_a_plain_host_only_without_any_sign_of_a_node(tmp_path):
    uids = {"host": "", "listed": "", "not listed yet": "uid"}
    peers = {name: {"nickname": name, "node_uid": uids[name], "underlay": []} for name in uids}
    (tmp_path / node_addresses.CACHE).write_text(json.dumps(peers))
    config = SimpleNamespace(state_dir=tmp_path, kube_node="own")
    nodes = node_addresses.NodeAddresses(config, Enforcement(), lambda: None)

    nodes.load()
    nodes.put(Node("listed"))

    assert nodes.plain_hosts() == {"host"}


def test_peer_exempts_only_its_own_addresses(tmp_path):
    named = Prefix.parse("10.32.0.1"), Prefix.parse("10.40.0.1"), Prefix.parse("fd00::1")

    assert unknown(tmp_path, non_pods={NODE: named}) == ["10.32.0.2", "10.40.0.1"]


def test_cache_holds_until_ipam_and_gossip_have_answered(tmp_path):
    pod_space.save(tmp_path / CACHE, (HIGH,))

    assert unknown(tmp_path, has_ring=False) == ["10.40.0.1"]
    assert unknown(tmp_path, missing="gossip") == ["10.40.0.1"]
    assert unknown(tmp_path) == list(ASKED[:3])


def test_ring_alone_counts_when_the_cache_is_unreadable(tmp_path):
    (tmp_path / CACHE).write_text('["no range"]')

    assert unknown(tmp_path, missing="gossip") == list(ASKED[:3])
