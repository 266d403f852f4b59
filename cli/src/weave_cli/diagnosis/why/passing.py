"""Passes a whole question on to another node. `sidecar/peer_questions.py` answers it there."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping

from google.protobuf.message import DecodeError

from weave.diagnosis.v1.diagnosis_pb2 import WhyRequest, WhyResponse
from weave_cli.console.failure import Unusable
from weave_cli.console.text import printable
from weave_cli.sources import mesh
from weave_client import Node, ServiceError


def ask(node: Node, peers: Mapping[str, str], request: WhyRequest) -> WhyResponse | None:
    """Asks one peer after the other, and returns the first answer. `peers` has their nicknames.

    Raises Unusable if a peer refuses the question.
    """
    silent: list[str] = []
    for peer, name in peers.items():
        with contextlib.suppress(ServiceError, DecodeError):
            for _, answer in mesh.ask(node, [peer], mesh.WHY, request):
                if answer.end.code:
                    raise Unusable(printable(f"{name}: {answer.end.details}"))
                told = WhyResponse.FromString(answer.response)
                told.node, told.silent_nodes[:] = name, silent
                return told
        silent.append(name)
    return None
