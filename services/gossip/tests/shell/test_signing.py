"""Signatures with real keys. The signer of the simulations gives the same results."""

from __future__ import annotations

from dataclasses import replace

import pytest

from services.gossip.tests.shell.sides import peer_name
from weave_gossip.core.documents import Document, DocumentId
from weave_gossip.core.errors import InvalidMessage
from weave_gossip.core.keys.signatures import Signed, check_signed, is_authentic, signed
from weave_gossip.core.messages import Unicast
from weave_gossip.state.signing import Ed25519Signer
from weave_gossip.testing.signer import FakeSigner

ONE, OTHER = bytes(32), bytes(range(32))
Kind = type[Ed25519Signer] | type[FakeSigner]
DOCUMENT = Document(DocumentId("ring", peer_name(1), "4"), 3, 7, b"blocks")
MESSAGE = Unicast(peer_name(1), peer_name(2), "ask", b"question", 16)


@pytest.fixture(params=[Ed25519Signer, FakeSigner])
def kind(request: pytest.FixtureRequest) -> Kind:
    return request.param  # type: ignore[no-any-return]


@pytest.mark.parametrize("message", [DOCUMENT, MESSAGE])
def test_signed_message_is_authentic(kind: Kind, message: Signed) -> None:
    written = signed(message, kind(ONE, is_new=True))

    check_signed(written)
    assert is_authentic(written, kind(OTHER, is_new=True))
    assert written == signed(message, kind(ONE, is_new=False))
    assert written != signed(message, kind(OTHER, is_new=True))


@pytest.mark.parametrize(
    "changes",
    [
        {"id": DocumentId("ring", peer_name(2), "4")},
        {"id": DocumentId("ring", peer_name(1), "6")},
        {"incarnation": 4},
        {"version": 8},
        {"payload": b"others"},
        {"payload": b"", "withdrawn": True},
        {"signature": bytes(96)},
        {"signature": b"\xff" * 96},
    ],
)
def test_changed_document_is_not_authentic(kind: Kind, changes: dict[str, object]) -> None:
    written = signed(DOCUMENT, kind(ONE, is_new=True))

    assert not is_authentic(replace(written, **changes), kind(OTHER, is_new=True))  # type: ignore[arg-type]


@pytest.mark.parametrize(
    "changes",
    [
        {"source": peer_name(3)},
        {"destination": peer_name(3)},
        {"topic": "answer"},
        {"payload": b"others"},
    ],
)
def test_changed_message_is_not_authentic(kind: Kind, changes: dict[str, object]) -> None:
    written = signed(MESSAGE, kind(ONE, is_new=True))

    assert not is_authentic(replace(written, **changes), kind(OTHER, is_new=True))  # type: ignore[arg-type]


def test_signature_under_another_key_is_not_authentic(kind: Kind) -> None:
    one, other = kind(ONE, is_new=True), kind(OTHER, is_new=True)
    written = signed(DOCUMENT, one)

    assert not is_authentic(replace(written, signature=other.key + written.signature[32:]), one)


@pytest.mark.parametrize("size", [0, 1, 95, 97])
def test_signature_of_another_size_is_refused_with_the_name_of_the_document(size: int) -> None:
    with pytest.raises(InvalidMessage, match=f"'ring'/'4' of .* signature of {size} bytes, not 96"):
        check_signed(replace(DOCUMENT, signature=bytes(size)))
    with pytest.raises(InvalidMessage, match=f"message from .* signature of {size} bytes, not 96"):
        check_signed(replace(MESSAGE, signature=bytes(size)))
