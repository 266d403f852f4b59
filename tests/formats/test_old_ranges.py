"""The router's file with the ranges of an old network."""

from weave_model.prefix import Prefix
from weave_router.features.migration import ranges

SAMPLE = b"10.244.0.0/16\nfd00:10::/56\n"


def test_ranges_are_written_and_read_as_in_version_1(tmp_path):
    old = Prefix.parse("10.244.0.0/16"), Prefix.parse("fd00:10::/56")

    ranges.store(tmp_path, old)

    assert (tmp_path / "migration-from-1").read_bytes() == SAMPLE
    assert ranges.load(tmp_path) == old


def test_unreadable_file_is_reported_and_kept(tmp_path, caplog):
    (tmp_path / ranges.FILE).write_bytes(b"\xff")

    assert ranges.load(tmp_path) == ()
    assert "set migration-from again" in caplog.text
    assert (tmp_path / ranges.FILE).exists()
