"""Variables that users of Weave Net set, and that do nothing here."""

from __future__ import annotations

from weave_gossip.start.ignored import warnings


def test_warnings_name_ignored_variables_and_their_replacements() -> None:
    environ = {"WEAVE_PORT": "7783", "WEAVE_NO_FASTDP": "1", "DB_PREFIX": "", "HOME": "/"}

    assert list(warnings(environ)) == [
        "WEAVE_NO_FASTDP: no effect here; see docs/from-weave-net.md",
        "WEAVE_PORT: no effect here; use WEAVE_MESH_PORT",
    ]
