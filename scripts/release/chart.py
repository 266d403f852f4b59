"""Packs the chart of a build: `python -m scripts.release.chart VERSION FOLDER`."""

from __future__ import annotations

import shutil
import sys
import tempfile
import time
from pathlib import Path

from scripts.release.archives import pack_chart
from scripts.release.versions import ROOT, stale_files


def write_charts(version: str, folder: Path, unix_s: int) -> None:
    """Writes the chart's package and the plain manifests. All name the image of this version."""
    with tempfile.TemporaryDirectory() as temporary:
        root = Path(temporary)
        charts = shutil.copytree(ROOT / "charts", root / "charts")
        (root / "VERSION").write_text(version)
        for path, text in stale_files(root):
            path.write_text(text)
        (folder / f"weave-net-{version}.tgz").write_bytes(pack_chart(charts / "weave-net", unix_s))
        for manifest in charts.glob("*.yaml"):
            shutil.copy(manifest, folder / f"{manifest.stem}-{version}.yaml")


if __name__ == "__main__":
    write_charts(sys.argv[1], Path(sys.argv[2]), int(time.time()))
