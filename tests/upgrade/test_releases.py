"""A commit that is missing gets an error with its cause."""

import pytest

from scripts.former_releases import ReleaseError, resolve
from weave_lab.command import check


def test_unknown_commit_is_named():
    with pytest.raises(ReleaseError, match="has no commit no-such-release"):
        resolve("no-such-release")


def test_shallow_clone_is_named(tmp_path):
    whole, shallow = str(tmp_path / "whole"), str(tmp_path / "shallow")
    check(["git", "init", whole])
    author = ["-c", "user.name=test", "-c", "user.email=test@example.org"]
    for message in ("former", "latest"):
        check(["git", "-C", whole, *author, "commit", "--allow-empty", "-m", message])
    check(["git", "clone", "--depth=1", f"file://{whole}", shallow])

    with pytest.raises(ReleaseError, match="git fetch --unshallow"):
        resolve(resolve("HEAD~", whole), shallow)
