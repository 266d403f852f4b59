"""Unix sockets of services: free paths, groups and modes."""

from __future__ import annotations

import contextlib
import grp
import os
import socket
from collections.abc import Iterator
from pathlib import Path

from weave_model.errors import Conflict, Invalid

SOCKET_MODE = 0o660
# sun_path of struct sockaddr_un without the terminating zero.
MAX_SOCKET_PATH = 107


def claim_socket(path: Path) -> None:
    """Prepares `path` for a new socket: creates the directory and removes an unused socket.

    Raises Conflict if a process listens there, or if the file is not a socket. Blocks only for a
    connect to a local socket.
    """
    if len(os.fsencode(path)) > MAX_SOCKET_PATH:
        raise Invalid(f"socket path {path} is longer than {MAX_SOCKET_PATH} bytes")
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        if path.exists() and not path.is_socket():
            raise Conflict(f"{path} exists and is not a socket")
        with socket.socket(socket.AF_UNIX) as probe:
            probe.setblocking(False)
            probe.connect(str(path))
    except ConnectionRefusedError, FileNotFoundError:
        path.unlink(missing_ok=True)
        return
    except BlockingIOError:
        pass  # its backlog is full, so a process listens
    except OSError as error:
        raise Conflict(f"socket {path} cannot be made: {error.strerror}") from error
    raise Conflict(f"socket {path} is in use by another process")


def give_to_group(path: Path, group: str) -> None:
    """Lets a group use a socket. Empty: the group of the process. Raises Invalid."""
    path.chmod(SOCKET_MODE)
    if not group:
        return
    try:
        gid = int(group) if group.isdecimal() else grp.getgrnam(group).gr_gid
        os.chown(path, -1, gid)
    except (KeyError, OSError) as error:
        raise Invalid(f"socket {path} cannot be given to group {group}: {error}") from error


@contextlib.contextmanager
def only_for_group() -> Iterator[None]:
    """Until `give_to_group`, a socket that is bound inside `with` is closed to other users."""
    umask = os.umask(0o777 & ~SOCKET_MODE)
    try:
        yield
    finally:
        os.umask(umask)
