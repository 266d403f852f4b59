"""No output of an encrypted cluster shows a private key or a pre-shared key."""

from __future__ import annotations

import base64
import os
from collections.abc import Iterator
from pathlib import Path

import grpc
import pytest
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from tests.lab.encryption.encrypted_lab import (
    PATIENCE_S,
    encrypted_lab,
    is_encrypted,
    sleeve_log,
    wait,
)
from weave.gossip.v1 import gossip_pb2, gossip_pb2_grpc
from weave.router.v1 import documents_pb2
from weave_gossip.network.link.secret import derive_key
from weave_lab import Lab, Node, processes
from weave_lab.services import SERVICES
from weave_router.core.shared_keys import MeshSecret, pair_key

pytestmark = [pytest.mark.lab, pytest.mark.timeout(2 * PATIENCE_S)]

SECRET = "five-boxing-wizards-jump"
KEY_BYTES = 32
# The table of sleeve has the private key among its first bytes.
TABLE_START = 256
COMMANDS = ("status", "status connections", "status encryption", "status paths", "report")


def public_keys(node: Node) -> set[bytes]:
    """The keys that the routers publish."""
    request = gossip_pb2.WatchDocumentsRequest(topic="endpoints")
    keys: set[bytes] = set()
    with grpc.insecure_channel(f"unix://{node.layout.run_dir}/gossip/api.sock") as channel:
        for event in gossip_pb2_grpc.GossipStub(channel).WatchDocuments(request, timeout=60):
            endpoint = documents_pb2.Endpoint.FromString(event.document.payload)
            keys |= {endpoint.wireguard_key} - {b""}
            if len(keys) == 2:
                break
    return keys


def candidates(node: Node) -> Iterator[bytes]:
    """The private key of the node is one of these."""
    if not sleeve_log(node).exists():
        yield base64.b64decode(node.exec(["wg", "show", "weave-wg", "private-key"]).stdout)
        return
    router = node.service_process("router")
    assert router is not None
    for descriptor in Path(f"/proc/{router.pid}/fd").iterdir():
        if os.path.realpath(descriptor).startswith("/memfd:weave-wg"):
            with descriptor.open("rb") as table:
                start = table.read(TABLE_START)
            yield from (start[at : at + KEY_BYTES] for at in range(TABLE_START - KEY_BYTES))


def public_of(private: bytes) -> bytes:
    return X25519PrivateKey.from_private_bytes(private).public_key().public_bytes_raw()


def forms(key: bytes) -> list[bytes]:
    """The ways in which a program may write a key. Only the middle counts, because WireGuard
    changes some bits at both ends."""
    middle = key[3:-2]
    return [middle, middle.hex().encode(), base64.b64encode(middle), repr(middle)[2:-1].encode()]


def outputs(lab: Lab) -> Iterator[tuple[str, bytes]]:
    for node in lab.nodes():
        for service in SERVICES:
            yield f"log of {service.name}", node.log(service.name).encode()
        for command in COMMANDS:
            yield command, node.exec(["weave", *command.split()]).stdout.encode()
        files = [sleeve_log(node), *node.layout.state_dir.rglob("*")]
        yield from ((str(path), path.read_bytes()) for path in files if path.is_file())
    with lab.namespaces() as namespaces:
        for each in processes.inside(namespaces.numbers):
            for part in ("cmdline", "environ"):
                yield f"{part} of {each.pid}", Path(f"/proc/{each.pid}/{part}").read_bytes()


def test_keys_are_not_in_logs_reports_states_or_arguments() -> None:
    with encrypted_lab("t-keys", SECRET, variables={"WEAVE_LOG_LEVEL": "debug"}) as lab:
        wait(lab, is_encrypted)
        public = public_keys(lab.node("n1"))
        private = {
            key for node in lab.nodes() for key in candidates(node) if public_of(key) in public
        }
        shared = pair_key(MeshSecret("id", derive_key(SECRET, "").pair_value), *public)
        texts = list(outputs(lab))

    assert set(map(public_of, private)) == public
    assert any(b"DEBU" in text for _, text in texts)
    hidden = [form for key in (*private, shared) for form in forms(key)]
    assert [where for where, text in texts if any(form in text for form in hidden)] == []
