"""Answers for this node on the standard input and output: `python -m weave_cli.answering`."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterable
from functools import partial
from pathlib import Path
from typing import NoReturn

import grpc

from weave.diagnosis.v1.carrier_pb2 import Question
from weave_cli.carrier.serving import forward, serve
from weave_client.channels import RUN_DIR, Channels
lazy from weave_cli.diagnosis.service import responses


def main(run_dir: str = "") -> NoReturn:
    """Exits at the end of the input, which is the only signal that `kubectl exec` passes on."""
    folder = Path(run_dir or os.environ.get("WEAVE_RUN_DIR") or RUN_DIR)
    channels = Channels(folder, grpc.insecure_channel)
    serve(sys.stdin.buffer, sys.stdout.buffer, partial(call, channels, folder))
    os._exit(0)


def call(channels: Channels[grpc.Channel], run_dir: Path, question: Question) -> Iterable[bytes]:
    """Returns the responses of one call."""
    if not question.method.startswith("/weave.diagnosis."):
        return forward(channels, question)
    # This process answers itself, so that the container `weave` need not run.
    found = responses(run_dir, question.method.rpartition("/")[2], question.request)
    return (each.SerializeToString() for each in found)


if __name__ == "__main__":
    main(*sys.argv[1:])
