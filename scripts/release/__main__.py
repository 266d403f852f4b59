"""Builds all files of a release in build/release.

The same commit gives the same files, as long as Debian's packages stay the same.
"""

from __future__ import annotations

import argparse
import os
import platform
import shutil
import subprocess
import sys
from pathlib import Path

from scripts.release.archives import checksums, settle_bill
from scripts.release.build_version import build_version
from scripts.release.chart import write_charts
from scripts.release.notes import release_notes
from scripts.release.versions import ROOT, project_version, stale_files

FOLDER = ROOT / "build" / "release"
IMAGE = ROOT / "build" / "images" / "weave-net.tar"
EXECUTABLE = ROOT / "services" / "cni-shim" / "exec"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--tag", help="the tag to publish; it must fit VERSION and CHANGELOG.md")
    tag = parser.parse_args().tag
    version = project_version()
    if tag not in (None, f"v{version}"):
        return _refuse(f"tag {tag} does not fit version {version} in the file VERSION")
    build = build_version()
    if tag is not None and build != version:
        return _refuse(f"these sources are {build}; check out {tag} without changes")
    if stale := [str(path.relative_to(ROOT)) for path, _ in stale_files()]:
        return _refuse(f"run `make version`; another version is in {', '.join(stale)}")
    if shutil.which("syft") is None:
        return _refuse("install syft (github.com/anchore/syft); it lists the content of the image")
    try:
        notes = release_notes((ROOT / "CHANGELOG.md").read_text(), version, final=tag is not None)
    except ValueError as error:
        return _refuse(str(error))

    time = int(os.environ.get("SOURCE_DATE_EPOCH") or _output("git", "log", "-1", "--format=%ct"))
    _build(build, time)
    (FOLDER / "release-notes.md").write_text(notes)
    (FOLDER / "SHA256SUMS").write_text(checksums(FOLDER))
    sys.stdout.write((FOLDER / "SHA256SUMS").read_text())
    return 0


def _build(version: str, time: int) -> None:
    machine = {"x86_64": "amd64", "aarch64": "arm64"}.get(platform.machine(), platform.machine())
    environment = {
        **os.environ,
        "SOURCE_DATE_EPOCH": str(time),
        "BUILDER": "buildah",
        "ONE_TAG": "1",
    }
    subprocess.run([ROOT / "scripts/install-debian-packages", "loops", "fast-path"], check=True)
    subprocess.run([ROOT / "scripts" / "build-images"], env=environment, check=True)
    subprocess.run(["make", "--silent", "-C", EXECUTABLE], check=True)

    shutil.rmtree(FOLDER, ignore_errors=True)
    FOLDER.mkdir(parents=True)
    files = {
        IMAGE: f"weave-net-image-{version}-{machine}.tar",
        EXECUTABLE / "build" / "weave-net": f"weave-net-cni-{version}-{machine}",
        ROOT / "requirements" / "runtime.txt": f"requirements-{version}.txt",
    }
    for source, name in files.items():
        shutil.copy(source, FOLDER / name)
    wheel = [sys.executable, "-m", "hatchling", "build", "-t", "wheel", "-d", str(FOLDER)]
    _output(*wheel, WHEEL_PARTS="all", SOURCE_DATE_EPOCH=str(time))
    # They name the image of the archive. Those of `make publish` name one that nodes can pull.
    write_charts(version, FOLDER, time, label="-offline")
    bill = settle_bill(_bill_of(IMAGE, version), time)
    (FOLDER / f"weave-net-image-{version}-{machine}.cdx.json").write_text(bill)


def _bill_of(image: Path, version: str) -> str:
    source = ["--source-name", "weave-net", "--source-version", version]
    # Packages only, without a list of all their files.
    environment = {"SYFT_FILE_METADATA_SELECTION": "none", "SYFT_CHECK_FOR_APP_UPDATE": "false"}
    command = ["syft", "scan", "-q", f"oci-archive:{image}", *source, "-o", "cyclonedx-json"]
    return _output(*command, **environment)


def _output(*command: str, **environment: str) -> str:
    return subprocess.run(
        command,
        cwd=ROOT,
        env={**os.environ, **environment},
        stdout=subprocess.PIPE,
        text=True,
        check=True,
    ).stdout


def _refuse(why: str) -> int:
    sys.stderr.write(f"release: {why}\n")
    return 2


if __name__ == "__main__":
    sys.exit(main())
