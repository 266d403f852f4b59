"""The services as children of this process, for hosts without systemd."""

from __future__ import annotations

import contextlib
import subprocess
import threading
import time
from collections.abc import Iterator

from weave_cli.console import terminal
from weave_cli.launch import service

# The shortest time between two starts of a service.
_RESTART_S = 2.0
_STOP_S = 30.0


@contextlib.contextmanager
def running(output: int | None = None) -> Iterator[set[str]]:
    """Keeps all services running. Gives the names of those that have ever ended by themselves."""
    is_over = threading.Event()
    failed: set[str] = set()
    threads = [
        threading.Thread(target=_keep, args=(name, output, is_over, failed), daemon=True)
        for name in service.NAMES
    ]
    for thread in threads:
        thread.start()
    try:
        yield failed
    finally:
        is_over.set()
        for thread in threads:
            thread.join()


def _keep(name: str, output: int | None, is_over: threading.Event, failed: set[str]) -> None:
    earliest = 0.0
    while not is_over.wait(earliest - time.monotonic()):
        earliest = time.monotonic() + _RESTART_S
        # Ctrl-C reaches only the parent.
        with subprocess.Popen(
            [*service.COMMAND, name], cwd="/", stdout=output, stderr=output, start_new_session=True
        ) as child:
            while child.poll() is None and not is_over.wait(0.1):
                pass
            if child.returncode is not None:
                failed.add(name)
                with contextlib.suppress(OSError):
                    terminal.warn(f"{name} ended with status {child.returncode}")
            # After SIGTERM, sleeve would wait for the next router.
            elif name != "sleeve":
                child.terminate()
                with contextlib.suppress(subprocess.TimeoutExpired):
                    child.wait(_STOP_S)
            child.kill()
