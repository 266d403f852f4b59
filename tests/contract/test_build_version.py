"""Builds from different sources have different versions."""

import re
import subprocess
import tarfile

import pytest
import yaml

from scripts.release import build_version as in_python
from scripts.release.chart import PublishedImage, write_charts
from scripts.release.versions import ROOT


def build_version(root):
    """Each case also compares the script for machines without Python."""
    version = in_python.build_version(root)
    printed = subprocess.check_output([ROOT / "scripts/build-version", root], text=True)
    assert printed == f"{version}\n"
    return version


def git(root, *arguments):
    author = ["-c", "user.name=test", "-c", "user.email=test@example.com"]
    subprocess.run(["git", *author, *arguments], cwd=root, check=True, capture_output=True)


@pytest.fixture
def clone(tmp_path):
    (tmp_path / "VERSION").write_text("1.2.3\n")
    (tmp_path / "code").write_text("first")
    git(tmp_path, "init")
    git(tmp_path, "add", ".")
    git(tmp_path, "commit", "-m", "first")
    return tmp_path


def test_each_commit_and_each_edit_has_its_own_version(clone):
    versions = [build_version(clone)]
    git(clone, "commit", "--allow-empty", "-m", "second")
    versions.append(build_version(clone))
    for name, text in [("code", "a"), ("code", "b"), ("new", "a"), ("new", "b")]:
        (clone / name).write_text(text)
        versions.append(build_version(clone))

    assert len(set(versions)) == len(versions)
    assert build_version(clone) == versions[-1]
    for version in versions:
        assert re.fullmatch(r"1\.2\.3-dev\.\d{14}\.g\w{8}(\.d\w{7})?", version)


def test_only_the_unchanged_tag_has_the_version_of_the_release(clone):
    git(clone, "tag", "v1.2.3")
    assert build_version(clone) == "1.2.3"

    (clone / "code").write_text("patched")
    assert build_version(clone).startswith("1.2.3-dev.")


def test_sources_inside_another_clone_do_not_take_its_commit(clone):
    (clone / "unpacked").mkdir()
    (clone / "unpacked" / "VERSION").write_text("4.5.6\n")

    assert build_version(clone / "unpacked") == "4.5.6"


def test_files_of_a_release_say_whether_nodes_can_pull_their_image(tmp_path):
    write_charts("1.2.3", tmp_path, 0, label="-offline")
    write_charts("1.2.3", tmp_path, 0, PublishedImage("example.com/weave-net", "sha256:0"))

    assert len(list(tmp_path.glob("*.tgz"))) == 2
    for manifest in tmp_path.glob("*.yaml"):
        assert ("example.com/weave-net" in manifest.read_text()) != ("offline" in manifest.name)


def test_chart_and_manifests_of_a_build_name_its_image(tmp_path):
    version = "1.2.3-dev.20260131120000.g1a2b3c4d"

    write_charts(version, tmp_path, 0)

    with tarfile.open(tmp_path / f"weave-net-{version}.tgz") as package:
        chart = package.extractfile("weave-net/Chart.yaml").read().decode()
    assert f"\nversion: {version}\nappVersion: {version}\n" in chart
    for name in ("weave-net", "weave-net-uninstall"):
        manifest = (tmp_path / f"{name}-{version}.yaml").read_text()
        assert set(re.findall('image: "(.*)"', manifest)) == {
            f"docker.io/library/weave-net:{version}"
        }


def test_applying_the_folder_of_a_build_starts_no_uninstall(tmp_path):
    write_charts("1.2.3", tmp_path, 0)

    items = [i for path in tmp_path.rglob("*.yaml") for i in yaml.safe_load_all(path.read_text())]

    [item] = (i for i in items if "weave_installer.jobs.uninstall" in str(i))
    assert (item["kind"], item["spec"].get("suspend")) == ("CronJob", True)
