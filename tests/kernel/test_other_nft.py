"""Objects of the nft of Debian 12 and 13 do not end the router. It runs as a process of its own,
because the fault is a crash."""

from __future__ import annotations

import contextlib
import subprocess
import sys
from pathlib import Path

import pytest

from tests.kernel.namespaces import netns
from weave_router.core.changes.diff import LoadRuleset
from weave_router.kernel.firewall import features
from weave_router.kernel.linux import LinuxKernel

pytestmark = pytest.mark.kernel

START = """
from weave_model.prefix import Prefix
from weave_router.core.changes.diff import LoadRuleset, UpdateSets
from weave_router.core.rules import ruleset
from weave_router.kernel.linux import LinuxKernel
from weave_router.features.fast_path.core import rules as fast_path
from weave_router.testing.features import RULES
kernel, address = LinuxKernel(), Prefix.parse("10.32.0.1")
kernel.found(())
features = (*RULES, fast_path.Rules())
body = ruleset.text(ruleset.RulesetOptions(features=features, mark_forwarded=True))
failed = kernel.apply([LoadRuleset(body), UpdateSets(added={"local4": {address}})])
assert not failed, failed[0].reason
assert kernel.found(()).sets["local4"] == {address}
"""
WORK = """
from weave_router.core.changes.diff import Add
from weave_router.core.rules.packet_trace import Step, Verdict
from weave_router.kernel.probes.first_packets import Protocol
(blocker,) = kernel.found(()).blockers
assert kernel.apply([Add(blocker.where), UpdateSets(removed={"local4": {address}})]) == []
assert kernel.dropped()["spoofed"] == 0
kernel.hold_back([address], "held_back")
assert kernel.remove_old_rules() == ["ip host WEAVE"]
kernel.connections().watch(Protocol.TCP, (address, 1), (address, 2)).end()
kernel.connections().rule(Step(1, blocker.where, Verdict.DROP, rule=6))
assert kernel.reset() == []
"""
HOST = """
table ip host {
  set banned { type ipv4_addr; elements = { 192.0.2.9 }; }
  map ports { type ipv4_addr . inet_service : ipv4_addr . inet_service; }
  chain forward { type filter hook forward priority 0; policy drop; ip saddr @banned drop; }
}
table inet host { set banned { type ipv6_addr; flags interval; }; }
"""


@pytest.fixture(scope="module", params=["Debian 12", "Debian 13"])
def nft(request):
    script = Path(__file__).parents[2] / "scripts/download-newer-nft"
    is_newer = request.param == "Debian 13"
    return subprocess.check_output([script], text=True).strip() if is_newer else "nft"


def test_router_works_beside_foreign_sets_and_leaves_them_as_they_were(nft):
    with netns("node") as node:
        node.run(nft, HOST)
        before = node.run(nft, "list ruleset")
        node.run(nft, "add chain ip host WEAVE")

        node.run(sys.executable, "-c", START + WORK)

        assert node.run(nft, "list ruleset") == before


def test_router_starts_after_the_host_saved_and_restored_all_rules(nft, tmp_path):
    saved = tmp_path / "saved"
    with netns("node") as node:
        node.run(sys.executable, "-c", START.replace("fast_path.Rules()", ""))
        saved.write_text("flush ruleset\n" + node.run(nft, "list ruleset"))
        node.run(nft, "-f", str(saved))

        node.run(sys.executable, "-c", START)

        assert "10.32.0.1" in node.run("nft", "list ruleset")


def test_router_loads_its_rules_in_a_user_namespace():
    program = START + "kernel.events(lambda _: None, tuple)\n"
    program += "from weave_nftables.monitor import Monitor\nMonitor()"

    done = subprocess.run(
        ["unshare", "-Urn", sys.executable, "-c", program], capture_output=True, check=False
    )

    assert done.returncode == 0, done.stderr


def test_refused_rules_name_the_missing_kernel_option(monkeypatch):
    # The kernel refuses this rule at this hook, as it refuses one whose module is missing.
    rules = "type filter hook input priority 0; masquerade"
    monkeypatch.setitem(features.NEEDED, "CONFIG_EXAMPLE", rules)
    with netns("node") as node, contextlib.closing(node.call(LinuxKernel)) as kernel:
        (failed,) = kernel.apply([LoadRuleset(f"chain c {{ {rules}; }}\n")])

        assert failed.reason == "the kernel lacks CONFIG_EXAMPLE"
        assert node.run("nft", "list tables") == ""
