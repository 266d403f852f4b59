"""The nodes of a lab without services behave like machines, and the host stays unchanged."""

from __future__ import annotations

import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from weave_lab import Lab, LabError, LabSpec, Node, interpreter
from weave_lab.services import CNI_SHIM, GOSSIP, IPAM, ROUTER, SERVICES, Service

pytestmark = pytest.mark.lab

NAME = "t-bare"


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    with Lab.create(LabSpec(name=NAME, nodes=3)) as lab:
        yield lab


@pytest.fixture
def node(lab: Lab) -> Node:
    return lab.node("n1")


def output(node: Node, *argv: str) -> str:
    done = node.exec(argv)
    assert done.returncode == 0, done.stderr
    return done.stdout


def as_service(node: Node, service: Service, *argv: str) -> subprocess.CompletedProcess[str]:
    command = service.command()
    return node.exec([*command[: command.index("--") + 1], *argv])


def pings(node: Node, address: str) -> bool:
    return node.exec(["ping", "-n", "-c1", "-W1", address]).returncode == 0


def test_node_has_its_own_folders_at_the_default_paths(lab: Lab, node: Node) -> None:
    for path, folder in (
        ("/run/weave", node.layout.run_dir),
        ("/var/lib/weave", node.layout.state_dir),
        ("/etc/cni/net.d", node.layout.conf_dir),
        ("/opt/cni/bin", node.layout.bin_dir),
    ):
        output(node, "touch", f"{path}/mark")

        assert (folder / "mark").exists()
        assert lab.node("n2").exec(["test", "-e", f"{path}/mark"]).returncode == 1

        (folder / "mark").unlink()


def test_node_has_its_own_host_name_and_run_folder(node: Node) -> None:
    assert output(node, "hostname") == "n1\n"
    assert output(node, "ls", "/run").split() == ["lock", "netns", "weave"]


def test_sysfs_shows_only_interfaces_of_the_node(node: Node) -> None:
    assert output(node, "ls", "/sys/class/net").split() == ["eth0", "lo"]


def test_other_files_of_a_node_do_not_reach_the_host(node: Node) -> None:
    output(node, "mkdir", "/etc/cni/net.d/../weave-test")

    assert not Path("/etc/cni/weave-test").exists()


@pytest.mark.parametrize("address", ["10.99.0.2", "10.99.0.254", "fd99::3", "fd99::254"])
def test_underlay_connects_nodes_and_the_outside(node: Node, address: str) -> None:
    assert pings(node, address)


def test_cut_stops_ipv4_and_ipv6_between_only_two_nodes(lab: Lab, node: Node) -> None:
    lab.cut("n2", "n1")
    lab.cut("n1", "n2")

    assert lab.cuts() == [("n1", "n2")]
    assert not pings(node, "10.99.0.2")
    assert not pings(lab.node("n2"), "fd99::1")
    assert pings(node, "10.99.0.3")
    assert pings(lab.node("n2"), "fd99::3")

    lab.heal("n1", "n2")
    lab.heal("n1", "n2")

    assert lab.cuts() == []
    assert pings(node, "10.99.0.2")


def test_folders_have_the_specified_owners_and_modes(node: Node) -> None:
    owners = output(node, "sh", "-c", "stat -c '%n %u %g %a' /run/weave/* /var/lib/weave/*")

    assert owners.splitlines() == [
        "/run/weave/cni 0 56788 750",
        "/run/weave/gossip 56786 56786 750",
        "/run/weave/host 0 0 750",
        "/run/weave/ipam 56787 56787 750",
        "/run/weave/npc 56781 56781 750",
        "/run/weave/policies 56781 56784 750",
        "/run/weave/remote 56791 56791 750",
        "/run/weave/router 56784 56784 750",
        "/run/weave/sleeve 56784 56793 750",
        "/var/lib/weave/cni 0 56788 700",
        "/var/lib/weave/gossip 56786 56786 700",
        "/var/lib/weave/host 0 0 700",
        "/var/lib/weave/ipam 56787 56787 700",
        "/var/lib/weave/npc 56781 56781 700",
        "/var/lib/weave/remote 56791 56791 700",
        "/var/lib/weave/router 56784 56784 700",
    ]


@pytest.mark.parametrize(
    ("service", "expected"),
    [
        (GOSSIP, "0000000000000000"),
        (IPAM, "0000000000000000"),
        (ROUTER, "0000000000201000"),
        (CNI_SHIM, "0000000000001000"),
    ],
    ids=lambda value: value.name if isinstance(value, Service) else None,
)
def test_service_has_only_its_capabilities(node: Node, service: Service, expected: str) -> None:
    status = as_service(node, service, "grep", "^Cap", "/proc/self/status").stdout

    by_name = dict(line.split(":\t") for line in status.splitlines())
    assert by_name["CapEff"] == expected
    assert by_name["CapBnd"] == expected


def test_only_the_router_can_change_the_network(node: Node) -> None:
    change = ["sh", "-c", "echo 1 > /proc/sys/net/ipv4/ip_forward"]

    assert as_service(node, ROUTER, *change).returncode == 0
    assert [as_service(node, each, *change).returncode for each in (GOSSIP, IPAM)] == [2, 2]


def test_each_service_can_load_its_code(node: Node) -> None:
    for service in SERVICES:
        done = as_service(node, service, sys.executable, "-c", f"import {service.module}")

        assert done.returncode == 0, done.stderr


def test_error_names_a_missing_node(lab: Lab) -> None:
    with pytest.raises(LabError, match="n1 to n3, no n4"):
        lab.node("n4")


def test_node_can_read_a_checkout_in_a_closed_home(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Debian's /root has mode 0700, and a new user clones the repository there."""
    with tempfile.TemporaryDirectory(prefix="weave-") as home:
        library = Path(home) / "checkout" / "lib"
        library.mkdir(parents=True)
        (library / "module").write_text("found")
        (Path(home) / "private").write_text("secret")
        covers = interpreter.covers
        monkeypatch.setattr(
            interpreter, "covers", lambda needed: covers(needed) | covers([library])
        )
        with Lab.create(LabSpec(name="t-home", nodes=1)) as lab:
            node = lab.node("n1")

            shown = as_service(node, GOSSIP, "cat", f"{library}/module")
            hidden = as_service(node, GOSSIP, "cat", f"{home}/private")

        assert shown.stdout == "found"
        assert hidden.returncode == 1
        assert "No such file" in hidden.stderr


def test_error_names_an_unreadable_interpreter(monkeypatch: pytest.MonkeyPatch) -> None:
    with tempfile.TemporaryDirectory(prefix="weave-") as home:
        closed = Path(home) / "venv"
        closed.mkdir(mode=0o700)
        monkeypatch.setattr(interpreter, "needed_folders", lambda: [closed])
        monkeypatch.setattr(interpreter, "covers", lambda _: {})

        with pytest.raises(LabError, match=rf"uid 56786 \(gossip\) may not enter {home}"):
            Lab.create(LabSpec(name="t-closed", nodes=1))
