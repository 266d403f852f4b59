"""Tells the host executable whether it serves a kubelet (weave-net.c, docs/adr/0003).

A failed STATUS makes a kubelet NotReady, and Kubernetes then evicts pods whose packets still pass.
So the executable answers STATUS with success there, also while this process is down.
"""

from __future__ import annotations

from pathlib import Path

# In memory: after a reboot no pod runs, and the node may wait for its network.
MARK = "cni/kubernetes"


def tell_executable(run_dir: Path, *, is_kubernetes: bool) -> None:
    """Idempotent. Raises OSError."""
    mark = run_dir / MARK
    if is_kubernetes:
        mark.parent.mkdir(parents=True, exist_ok=True)
        mark.touch()
    else:
        mark.unlink(missing_ok=True)
