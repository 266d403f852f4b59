"""Lets each service remove its own state at an uninstall.

Only the service itself may read its state directory. The uninstall sets a mark when it has removed
the conflist. From then on a service that ends removes its state, also after an error. The next
start of the services removes the mark first.
"""

from __future__ import annotations

from pathlib import Path

MARK = "uninstalled"


def mark(run_dir: Path) -> None:
    """Tells the running services to remove their state when they end. Idempotent."""
    (run_dir / MARK).touch()


def is_marked(run_dir: Path) -> bool:
    """Whether the services must remove their state when they end."""
    return (run_dir / MARK).exists()


def empty(folder: Path) -> None:
    """Removes everything in a directory. Idempotent. Raises OSError."""
    # With its compression libraries it needs 0.3 MB in each service.
    import shutil

    for path in folder.iterdir() if folder.is_dir() else ():
        if path.is_dir() and not path.is_symlink():
            shutil.rmtree(path)
        else:
            path.unlink()
