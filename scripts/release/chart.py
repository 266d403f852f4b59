"""Packs a build's chart: `python -m scripts.release.chart VERSION FOLDER [REPOSITORY DIGEST]`."""

from __future__ import annotations

import hashlib
import re
import shutil
import sys
import tempfile
import time
from pathlib import Path
from typing import NamedTuple

import yaml

from scripts.release.archives import pack_chart
from scripts.release.versions import LOCAL_IMAGE, ROOT, stale_files


class PublishedImage(NamedTuple):
    """An image in a registry."""

    repository: str
    digest: str


def write_charts(
    version: str,
    folder: Path,
    unix_s: int,
    published: PublishedImage | None = None,
    *,
    label: str = "",
) -> None:
    """Writes the chart's package and the plain manifests. All name the image of this version.

    `label` ends the name of each file.
    """
    with tempfile.TemporaryDirectory() as temporary:
        root = Path(temporary)
        charts = shutil.copytree(ROOT / "charts", root / "charts")
        (root / "VERSION").write_text(version)
        for path, text in stale_files(root):
            path.write_text(text)
        local = image = f"{LOCAL_IMAGE}:{version}"
        if published:
            image = f"{published.repository}:{version}@{published.digest}"
            _name_image(charts / "weave-net", published)
        package = pack_chart(charts / "weave-net", unix_s)
        (folder / f"weave-net-{version}{label}.tgz").write_bytes(package)
        for manifest in charts.glob("*.yaml"):
            text = manifest.read_text().replace(f'"{local}"', f'"{image}"')
            # A Job with another image needs another name (templates/secret.yaml).
            job = f"weave-secret-{hashlib.sha256(text.encode()).hexdigest()[:8]}"
            text = re.sub(r"weave-secret-[0-9a-f]{8}", job, text)
            (folder / f"{manifest.stem}-{version}{label}.yaml").write_text(text)


def _name_image(chart: Path, image: PublishedImage) -> None:
    """templates/_helpers.tpl reads the annotations."""
    facts = yaml.safe_load((chart / "Chart.yaml").read_text())
    facts["annotations"] = facts.get("annotations", {}) | {
        "weave-net.io/image-repository": image.repository,
        "weave-net.io/image-digest": image.digest,
    }
    (chart / "Chart.yaml").write_text(yaml.safe_dump(facts, sort_keys=False))


if __name__ == "__main__":
    pushed = PublishedImage(*sys.argv[3:]) if sys.argv[3:] else None
    write_charts(sys.argv[1], Path(sys.argv[2]), int(time.time()), pushed)
