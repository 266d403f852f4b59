"""The router's copy of the chart values."""

from contextlib import aclosing

import pytest

from weave_runtime.filesystem import live_settings
from weave_runtime.filesystem.live_settings import Settings

OLD, NEW = Settings({"egress": "a=192.0.2.1"}, 1), Settings({"egress": ""}, 2)


@pytest.mark.parametrize(("has_new", "first"), [(True, NEW), (False, OLD)])
async def test_former_copy_counts_only_without_a_new_one(tmp_path, monkeypatch, has_new, first):
    monkeypatch.setattr(live_settings, "_PATIENCE_S", 0.15)
    folder = live_settings.for_router(tmp_path)
    live_settings.write(folder, OLD)
    (folder / live_settings.NAME).rename(folder / live_settings.FORMER)
    live_settings.write(folder, NEW if has_new else Settings())

    async with aclosing(live_settings.copies(tmp_path)) as copies:
        assert await anext(copies) == first
