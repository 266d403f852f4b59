"""An image with the Redis of this machine, because the tests download no images."""

from __future__ import annotations

from pathlib import Path

from tests.k8s.host_files import with_libraries
from weave_lab import oci

NAME = "localhost/redis:1"


def write_archive(path: Path) -> None:
    """Writes an image with server and client, and their libraries."""
    oci.write_archive(path, NAME, with_libraries("redis-server", "redis-cli"))
