"""A process that waits for the router never finds a socket that it may not use yet, and one that
ends with its device is not missed."""

import os
import socket
import stat
from contextlib import closing
from types import SimpleNamespace

import pytest

from tests.waiting import wait_until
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


@pytest.mark.parametrize("is_deleted", [True, False])
def test_process_that_ends_is_missed_only_while_its_device_exists(tmp_path, is_deleted):
    """A rotation of the keys deletes the former device, and its process then ends."""
    device = SimpleNamespace(mtu=1400)
    opener = SimpleNamespace(
        open=lambda *_: tuple(os.open(os.devnull, os.O_RDONLY) for _ in range(3)),
        mtu_and_hosts=lambda _: (device.mtu, ()),
        close=lambda: None,
    )
    with closing(Sleeves(tmp_path / "router.sock", opener)) as sleeves:
        sleeves.set_private_key("weave-wg", bytes(32), 6785)
        with socket.socket(socket.AF_UNIX) as process:
            process.connect(str(tmp_path / "router.sock"))
            process.sendall(b"new\n")
            assert process.recv(4096)
            device.mtu = 0 if is_deleted else 1400
        wait_until(lambda: not sleeves._callers)

        with sleeves._lock:
            assert bool(sleeves._carrying.failure) is not is_deleted
