"""The refusals of the first commands. Scripts stand in for macOS and for a faulty engine."""

import os
import re
import subprocess

import pytest

from scripts.release.versions import ROOT
from weave_router.kernel.firewall import features
from weave_router.kernel_check import OF_POLICIES

OPTIONS = re.search(r'(?s)needed="(.*?)"', (ROOT / "scripts/check-kernel").read_text())[1].split()


@pytest.fixture
def refusal(tmp_path):
    def run(*command, **programs):
        for name, script in programs.items():
            (tmp_path / name).write_text(f"#!/bin/sh\n{script}\n")
            (tmp_path / name).chmod(0o755)
        environment = {"PATH": f"{tmp_path}:{os.defpath}", "BUILDER": "docker"}
        done = subprocess.run(
            command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False
        )
        assert done.returncode == 1
        assert "Building" not in done.stdout
        (said,) = done.stderr.splitlines()
        return said

    return run


def test_mac_without_fib_is_told_a_way_before_any_build(refusal):
    present = " ".join(each for each in OPTIONS if each != "NFT_FIB_INET")
    docker = f"[ $1 != run ] || printf 'CONFIG_%s=y\\n' {present}"

    said = refusal("scripts/here-or-in-container", "demo", uname="echo Darwin", docker=docker)

    assert "needs: NFT_FIB_INET. " in said
    assert "colima start" in said


@pytest.mark.parametrize(
    ("answer", "cause"), [("permission denied", "group docker"), ("no daemon", "does not run")]
)
def test_engine_that_refuses_is_named(refusal, answer, cause):
    assert cause in refusal("scripts/build-images", docker=f"echo {answer} >&2; exit 1")


@pytest.mark.parametrize("registry", ["", "network", "example.com/Network", "https://example.com"])
def test_publish_refuses_a_wrong_registry(refusal, registry):
    assert "REGISTRY must be" in refusal("scripts/publish", registry, docker="exit 1")


def test_early_check_knows_the_options_that_the_services_probe():
    probed = re.findall(r"CONFIG_(\w+)", " ".join(features.NEEDED | OF_POLICIES))

    # Later kernels have these two in NF_TABLES itself.
    assert set(probed) - set(OPTIONS) == {"NFT_COUNTER", "NFT_OBJREF"}
