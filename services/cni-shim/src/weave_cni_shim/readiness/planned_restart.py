"""Marks the planned stop of the services, for example for an update of the agent.

New services follow it, and STATUS succeeds until then. The host executable reads the mark, too
(weave-net.c).
"""

from __future__ import annotations

import time
from pathlib import Path

LASTS_S = 60.0
# In memory, because no restart continues after a reboot.
_PLACE = "cni/restarting"


def mark(run_dir: Path) -> None:
    """The services end now, and others will follow. Raises OSError."""
    (run_dir / _PLACE).touch()


def left_s(run_dir: Path) -> float:
    """How long the node may still stay ready without its services."""
    try:
        age_s = time.time() - (run_dir / _PLACE).stat().st_mtime
    except OSError:
        return 0.0
    # The clock of the machine may have been set back.
    return LASTS_S - age_s if 0 <= age_s < LASTS_S else 0.0
