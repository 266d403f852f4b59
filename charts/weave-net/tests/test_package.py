"""The package of a release, compared with the package that Helm creates."""

from __future__ import annotations

import subprocess
import tarfile
from pathlib import Path

from scripts.release.archives import pack_chart
from tests.k8s.binaries import find
from tests.k8s.rendering import CHART, render


def test_package_has_the_files_of_helm_package(tmp_path: Path) -> None:
    ours = tmp_path / "ours.tgz"
    ours.write_bytes(pack_chart(CHART, 0))

    subprocess.run([find("helm"), "package", CHART, "-d", tmp_path], check=True, timeout=60)

    (theirs,) = tmp_path.glob("weave-net-*.tgz")
    with tarfile.open(ours) as one, tarfile.open(theirs) as other:
        assert sorted(one.getnames()) == sorted(other.getnames())


def test_package_renders_like_the_folder(tmp_path: Path) -> None:
    package = tmp_path / "weave-net.tgz"
    package.write_bytes(pack_chart(CHART, 0))
    values = {"alwaysRenderHooks": True}

    assert render(values, chart=package) == render(values)
