"""A process that waits for the router never finds a socket that it may not use yet."""

import os
import socket
import stat
from types import SimpleNamespace

from weave_router.kernel.host.sleeve import Sleeves


def test_socket_gets_its_name_only_after_its_permissions(tmp_path, monkeypatch):
    path, chown, seen = tmp_path / "router.sock", os.chown, []
    monkeypatch.setattr(os, "chown", lambda *given: (seen.append(path.exists()), chown(*given)))

    sleeves = Sleeves(path, opener=SimpleNamespace(close=lambda: None))

    try:
        assert seen == [False]
        assert list(tmp_path.iterdir()) == [path]
        assert stat.S_IMODE(path.stat().st_mode) == 0o660
        with socket.socket(socket.AF_UNIX) as process:
            process.connect(str(path))
    finally:
        sleeves.close()
