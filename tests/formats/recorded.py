"""The recorded samples, oldest first. `record.py` describes what happened before each."""

import json
from pathlib import Path

import pytest

from weave_runtime.store import open_store

_FILES = Path(__file__).with_name("samples").glob("*.json")
SAMPLES = {
    path.stem: json.loads(path.read_text())
    for path in sorted(_FILES, key=lambda path: int(path.stem.partition("-")[0]))
}
OLDEST, *_, NEWEST = SAMPLES.values()


def each_sample(part="node"):
    found = {name: sample for name, sample in SAMPLES.items() if part in sample}
    return pytest.mark.parametrize("sample", found.values(), ids=found)


def raw(entries):
    return {key: bytes.fromhex(value) for key, value in entries.items()}


async def restore(entries, url, folder, owner="sample"):
    """Fills a store, and gives it the recorded version."""
    async with await open_store(url, folder, owner=owner) as store:
        await store.commit(raw(entries))
