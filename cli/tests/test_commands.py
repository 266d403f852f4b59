"""The requests and the output of the commands that change something."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import grpc
import pytest

from cli.tests.command import Weave
from weave.ipam.v1 import ipam_pb2
from weave.router.v1 import router_pb2
from weave.types.v1 import types_pb2
from weave_cli.__main__ import main
from weave_cli.actions import containers
from weave_client.testing.node import FakeNode
from weave_model.version import VERSION


def test_connect_sends_the_targets(node: FakeNode, weave: Weave) -> None:
    done = weave("connect", "--replace", "10.99.0.7", "n8:6783")

    assert (done.status, done.out) == (0, "")
    (_, rpc, request), *_ = node.requests
    assert rpc == "Connect"
    assert list(request.targets) == ["10.99.0.7", "n8:6783"]
    assert request.replace


def test_forget_sends_the_targets(node: FakeNode, weave: Weave) -> None:
    done = weave("forget", "10.99.0.7")

    assert (done.status, done.out) == (0, "")
    [request] = [request for _, rpc, request in node.requests if rpc == "Forget"]
    assert list(request.targets) == ["10.99.0.7"]


def test_refused_target_gives_one_line(node: FakeNode, weave: Weave) -> None:
    node.fail("gossip", "Connect", grpc.StatusCode.INVALID_ARGUMENT, "'!' is not an address")

    done = weave("connect", "!")

    assert done.status == 1
    assert done.err == "ERROR: gossip: '!' is not an address\n"


def test_prime_returns_when_the_ring_exists(weave: Weave) -> None:
    done = weave("prime")

    assert (done.status, done.out, done.err) == (0, "", "")


def test_prime_fails_when_no_ring_comes(node: FakeNode, weave: Weave) -> None:
    node.fail("ipam", "Prime", grpc.StatusCode.DEADLINE_EXCEEDED, "awaiting consensus")

    done = weave("prime")

    assert done.status == 1
    assert done.err == "ERROR: ipam: awaiting consensus\n"


def removed(node: FakeNode) -> list[str]:
    return [request.peer for _, rpc, request in node.requests if rpc == "Reclaim"]


def test_rmpeer_prints_a_line_per_peer(node: FakeNode, weave: Weave) -> None:
    done = weave("rmpeer", "n3", "n4")

    assert done.out.splitlines() == ["262144 IPs taken over from 1a:2b:3c:4d:5e:03"] * 2
    assert sorted(removed(node)) == ["n3", "n4"]


@pytest.mark.parametrize("named", [["n4"], ["n4", "n2"]])
def test_rmpeer_refuses_while_a_peer_that_may_own_the_addresses_is_unreachable(
    node: FakeNode, weave: Weave, named: list[str]
) -> None:
    done = weave("rmpeer", *named)

    assert done.status == 1
    assert done.err.startswith("ERROR: 1a:2b:3c:4d:5e:03(n3) cannot be reached either")
    assert "--force" in done.err
    assert removed(node) == []


@pytest.mark.parametrize("arguments", [["--force", "n4"], ["n4", "1a:2b:3c:4d:5e:03"]])
def test_rmpeer_removes_all_unreachable_peers_with_force(
    node: FakeNode, weave: Weave, arguments: list[str]
) -> None:
    done = weave("rmpeer", *arguments)

    assert done.status == 0
    assert sorted(removed(node)) == ["1a:2b:3c:4d:5e:03", "n4"]


def test_ipam_check_names_each_finding_and_fails(node: FakeNode, weave: Weave) -> None:
    finding = ipam_pb2.CheckResponse.Finding(
        kind="leak",
        key=types_pb2.AttachmentKey(container_id="0123456789abcdef"),
        addresses=["10.32.0.5/32"],
        since_unix_s=1_709_612_000,
        advice="its sandbox is gone",
    )
    node.answers["ipam", "Check"] = ipam_pb2.CheckResponse(findings=[finding])

    done = weave("ipam", "check")

    assert done.status == 1
    assert done.out == (
        "leak: 0123456789ab 10.32.0.5/32 since 2024-03-05 04:13:20 UTC: its sandbox is gone\n"
    )


def test_ipam_check_is_quiet_when_all_is_well(node: FakeNode, weave: Weave) -> None:
    node.answers["ipam", "Check"] = ipam_pb2.CheckResponse()

    done = weave("ipam", "check", "--repair")

    assert (done.status, done.out) == (0, "")
    assert [request.repair for _, _, request in node.requests] == [True]


@pytest.mark.parametrize("verb", ["expose", "hide"])
def test_expose_and_hide_print_the_address(verb: str, weave: Weave) -> None:
    done = weave(verb)

    assert (done.status, done.out) == (0, "10.32.0.1/32\n")


@pytest.mark.parametrize("switch", ["on", "off"])
def test_fastpath_switches_the_fast_path(switch: str, node: FakeNode, weave: Weave) -> None:
    node.answers["router", "SwitchFastPath"] = router_pb2.SwitchFastPathResponse()

    done = weave("fastpath", switch)

    assert (done.status, done.out) == (0, "")
    assert [request.on for _, _, request in node.requests] == [switch == "on"]


def test_reset_hands_over_before_it_removes(node: FakeNode, weave: Weave) -> None:
    done = weave("reset")

    assert [rpc for _, rpc, _ in node.requests] == ["Leave", "Withdraw", "Reset"]
    assert done.out.splitlines() == [
        "524288 IPs handed over to other peers",
        "removed: /opt/cni/bin/weave-net",
        "left as it is: net.ipv4.ip_forward=1",
        "now stop the services, then remove their files with `weave reset --files`",
    ]


def test_reset_does_nothing_when_it_cannot_leave_the_cluster(node: FakeNode, weave: Weave) -> None:
    node.down("ipam")

    done = weave("reset")

    assert done.status == 1
    assert done.err.startswith("ERROR: weave is not running; unable to remove from cluster")
    assert node.requests == []


def test_reset_by_force_removes_the_data_path_all_the_same(node: FakeNode, weave: Weave) -> None:
    node.fail("ipam", "Leave", grpc.StatusCode.UNAVAILABLE, "no receiver is reachable")

    done = weave("reset", "--force")

    assert done.status == 0
    assert "not removed from the cluster: ipam: no receiver is reachable" in done.out
    assert [rpc for _, rpc, _ in node.requests] == ["Leave", "Withdraw", "Reset"]


def test_reset_by_force_needs_no_cni_shim(node: FakeNode, weave: Weave) -> None:
    node.down("cni")

    refused = weave("reset")
    forced = weave("reset", "--force")

    assert (refused.status, forced.status) == (1, 0)
    assert "conflist and executables were not removed: cni" in forced.out
    assert node.requests[-1][1] == "Reset"


def test_version_works_without_a_node(node: FakeNode, weave: Weave) -> None:
    node.down("gossip")

    done = weave("version")

    assert done.status == 0
    assert done.out == f"weave command {VERSION}\n"


def test_version_flag_names_the_build(capsys):
    with pytest.raises(SystemExit, match="0"):
        main(["--version"])

    assert capsys.readouterr().out == f"weave {VERSION}\n"


@pytest.mark.parametrize(
    ("argv", "line"),
    [
        (
            ("status", "--bogus"),
            "weave status: unknown argument --bogus; see `weave status --help`",
        ),
        (("status", "bogus"), "weave status: unknown argument bogus; see `weave status --help`"),
        (("launch-router", "10.0.0.2"), "weave launch-router: `weave launch` and"),
        (("run", "-ti", "alpine"), "weave run: start the container yourself"),
        (("report", "-f", "{{.Versoin}}"), "-f: .Versoin: there is no field Versoin; there are Re"),
        (("expose", "10.2.1.132/24"), "weave expose: 10.2.1.132/24: no address is needed"),
        (("expose", "-h", "node.weave.local"), "weave expose: -h: use `weave dns-add"),
        (("attach", "--add-host=a:10.0.0.1", "web"), "weave attach: --add-host: /etc/hosts is not"),
        (("detach", "10.2.1.1/24", "web"), "weave detach: web: give one container and no address"),
        (("--local", "status"), "weave --local: every command is about this node"),
        (("bridge-type",), "weave bridge-type: pods are connected by routes"),
        (("statsu",), "weave statsu: unknown command; `weave help` lists all"),
    ],
)
def test_missing_part_gives_one_line(argv: tuple[str, ...], line: str, weave: Weave) -> None:
    done = weave(*argv)

    assert done.status in (1, 2)
    assert done.err.startswith(f"ERROR: {line}")
    assert len(done.err.splitlines()) == 1
    assert done.out == ""


def test_help_lists_the_commands(weave: Weave) -> None:
    done = weave("help")

    assert done.status == 0
    assert "rmpeer" in done.out


@pytest.mark.slow
@pytest.mark.parametrize("words", [["report"], ["flows", "--follow"], ["help"]])
def test_a_reader_that_closes_its_end_causes_no_traceback(node: FakeNode, words: list[str]) -> None:
    """As `weave report | head -1` does."""
    command = [sys.executable, "-m", "weave_cli", "--run-dir", str(node.run_dir), *words]
    reader, writer = os.pipe()
    os.close(reader)

    done = subprocess.run(command, stdout=writer, stderr=subprocess.PIPE, text=True, check=False)
    os.close(writer)

    assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.parametrize("words", [["report"], ["flows"], ["help"]])
def test_full_disk_is_named_in_one_line(node: FakeNode, words: list[str]) -> None:
    command = [sys.executable, "-m", "weave_cli", "--run-dir", str(node.run_dir), *words]
    with Path("/dev/full").open("w") as full:
        done = subprocess.run(command, stdout=full, stderr=subprocess.PIPE, text=True, check=False)

    assert done.stderr == "ERROR: the output cannot be written: No space left on device\n"
    assert done.returncode == 1


def test_ps_shows_names_of_namespaces_as_a_whole() -> None:
    names = ["netns-weave-pid-4711", "netns-weave-pid-4712", "c0ffee" * 8]

    assert [containers.short(name) for name in names] == [*names[:2], "c0ffeec0ffee"]
