"""The memory of some processes together."""

from __future__ import annotations

import array
import contextlib
import mmap
import re
from collections.abc import Iterator, Sequence
from pathlib import Path

_MIB = 1 << 20
# Kernel: Documentation/admin-guide/mm/pagemap.rst.
_PRESENT = 1 << 63
_FILE = 1 << 61
_FRAME = (1 << 55) - 1
_ENTRY_BYTES = 8


def pss_mib(pids: Sequence[int]) -> tuple[float, float]:
    """The PSS that they would have alone on a machine, and its anonymous part.

    The kernel's figure is too low here, because the other nodes share the same files. So this
    counts distinct page frames.
    """
    pages = {
        entry & (_FRAME | _FILE) for pid in pids for entry in _entries(pid) if entry & _PRESENT
    }
    anonymous = sum(not page & _FILE for page in pages)
    return len(pages) * mmap.PAGESIZE / _MIB, anonymous * mmap.PAGESIZE / _MIB


def maps_mib(pids: Sequence[int]) -> float:
    """What the kernel charges for the eBPF maps that they hold."""
    texts = []
    for path in (each for pid in pids for each in Path(f"/proc/{pid}/fdinfo").iterdir()):
        # A process may close a descriptor in the meantime.
        with contextlib.suppress(FileNotFoundError):
            texts.append(path.read_text())
    return map_bytes(texts) / _MIB


def map_bytes(descriptors: Sequence[str]) -> int:
    """Takes texts of /proc/PID/fdinfo. A map with several descriptors counts once."""
    fields = [dict(re.findall(r"(?m)^(\w+):\s*(\d+)$", text)) for text in descriptors]
    return sum(
        {each["map_id"]: int(each["memlock"]) for each in fields if "map_id" in each}.values()
    )


def _entries(pid: int) -> Iterator[int]:
    regions = re.findall(
        r"(?ms)^([0-9a-f]+)-([0-9a-f]+) .*?^Rss: +(\d+)", Path(f"/proc/{pid}/smaps").read_text()
    )
    with Path(f"/proc/{pid}/pagemap").open("rb", buffering=0) as pagemap:
        for start, end, resident in regions:
            if int(resident):
                first, last = (int(each, 16) // mmap.PAGESIZE for each in (start, end))
                pagemap.seek(first * _ENTRY_BYTES)
                yield from array.array("Q", pagemap.read((last - first) * _ENTRY_BYTES))
