"""Tells one boot of the machine from another."""

from __future__ import annotations

from pathlib import Path

_BOOT_ID = Path("/proc/sys/kernel/random/boot_id")


def current_boot_id() -> str:
    """The kernel's random id of the current boot."""
    return _BOOT_ID.read_text().strip()
