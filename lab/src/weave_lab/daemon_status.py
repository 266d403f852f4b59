"""Asks cni-shim itself for STATUS. On Kubernetes its executable always answers with success."""

from __future__ import annotations

import json
import socket
from pathlib import Path

from weave_cni_shim.core.frame import HEADER_BYTES, Request, encode_request
from weave_lab.cni import BIN_DIR, CniError
from weave_lab.command import SLOWNESS
from weave_lab.errors import LabError

_REQUEST = Request(
    {"CNI_COMMAND": "STATUS", "CNI_PATH": BIN_DIR}, b'{"cniVersion":"1.1.0","name":"weave"}'
)
_TIMEOUT_S = 10.0 * SLOWNESS


def check_daemon(run_dir: Path) -> None:
    """Raises LabError if an ADD would fail now."""
    try:
        with socket.socket(socket.AF_UNIX) as client, client.makefile("rb") as reader:
            client.settimeout(_TIMEOUT_S)
            client.connect(str(run_dir / "cni/exec.sock"))
            client.sendall(encode_request(_REQUEST))
            answer = reader.read()
    except OSError as error:
        raise LabError(f"weave-net does not answer: {error}") from error
    if len(answer) < HEADER_BYTES:
        raise LabError("weave-net does not answer")
    if output := answer[HEADER_BYTES:]:
        found = json.loads(output)
        text = f"{found['msg']}: {found.get('details', '')}"
        raise CniError("STATUS", "weave-net", found["code"], text)
