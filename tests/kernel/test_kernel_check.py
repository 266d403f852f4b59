"""The test of the kernel on a complete one. tests/debian_kernel withholds real modules."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.kernel.namespaces import netns
from weave_npc.kernel import features as npc
from weave_router import kernel_check
from weave_router.checks import kernel_options
from weave_router.core.errors import KernelRefused
from weave_router.kernel.firewall import features

pytestmark = pytest.mark.kernel

CHECK = sys.executable, "-m", "weave_router.kernel_check"
# The kernel refuses this rule at this hook, as it refuses one whose module is missing.
REFUSED = "type filter hook input priority 0; masquerade"


def test_check_is_silent_and_leaves_nothing():
    with netns("node") as node:
        assert node.run("sh", "-ec", '"$@" 2>&1; nft list tables', "sh", *CHECK) == ""


def test_check_blames_no_option_without_rights():
    command = ["setpriv", "--bounding-set=-net_admin", *CHECK]

    done = subprocess.run(command, capture_output=True, text=True, check=False)

    assert (done.returncode, "CONFIG" in done.stderr) == (2, False)


def test_check_knows_each_option_of_npc():
    tried = " ".join([*features.NEEDED, *kernel_check.OF_POLICIES, "CONFIG_NF_TABLES_INET"])

    assert set(re.findall(r"CONFIG_\w+", " ".join(npc.NEEDED))) <= set(tried.split())


def test_plain_host_needs_no_option_of_npc(monkeypatch):
    monkeypatch.setitem(kernel_check.OF_POLICIES, "CONFIG_EXAMPLE", REFUSED)

    assert (kernel_check.main([]), kernel_check.main(["--no-policies"])) == (1, 0)


def test_router_that_ends_leaves_the_cause_for_the_kubelet(monkeypatch, tmp_path: Path):
    monkeypatch.setitem(features.NEEDED, "CONFIG_EXAMPLE", REFUSED)
    monkeypatch.setattr(kernel_options, "_LAST_WORDS", tmp_path / "log")
    (tmp_path / "log").touch()

    with pytest.raises(KernelRefused), kernel_options.KernelOptions().explaining():
        raise OSError

    assert (tmp_path / "log").read_text().startswith("the kernel lacks CONFIG_EXAMPLE: ")
