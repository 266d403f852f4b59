"""After `weave reset` a node has the same state as before the installation."""

from __future__ import annotations

import hashlib
import json
import os
import sys
import time
from collections.abc import Iterator
from typing import Any

import pytest

from tests.lab.egress.egress_lab import EGRESS, RANGES
from tests.lab.fast_path.test_fast_path import ON
from tests.lab.pods.nameless import nameless_process
from tests.waiting import wait_until
from weave_lab import Lab, LabSpec, Node, services, traffic

pytestmark = pytest.mark.lab

# Values that change by themselves: counters, ages, and numbers of new objects.
_FLEETING = {
    *("ifindex", "link_index", "stats", "stats64", "valid_life_time", "preferred_life_time"),
    *("metainfo", "handle", "expires", "cache", "gc_timer"),
}
_DUMPS = {
    "links": ["ip", "-d", "-j", "link"],
    "addresses": ["ip", "-j", "addr"],
    "routes": ["ip", "-4", "-j", "route", "show", "table", "all"],
    "routes6": ["ip", "-6", "-j", "route", "show", "table", "all"],
    "rules": ["ip", "-4", "-j", "rule"],
    "rules6": ["ip", "-6", "-j", "rule"],
    # The other entries come and go, because the kernel learns them itself.
    "neighbours": ["ip", "-j", "neigh", "show", "nud", "permanent"],
    "nftables": ["nft", "-j", "list", "ruleset"],
}
_SWITCHES = "cd /proc/sys/net && grep -rs '' ipv4/conf ipv6/conf ipv4/neigh ipv6/neigh; true"
_HOST_SWITCHES = "cd /proc/sys/net && grep -s '' ipv4/* ipv6/* netfilter/*_{frag6,tcp}_*; true"
LATE_RESETS = "net.netfilter.nf_conntrack_tcp_ignore_invalid_rst"


def dump(node: Node) -> dict[str, Any]:
    """Everything that weave-net could have changed on a node, except sysctls of the whole host."""
    found: dict[str, Any] = {
        name: steady(json.loads(node.exec(argv).stdout or "[]")) for name, argv in _DUMPS.items()
    }
    found["files"] = {
        str(path): hashlib.sha256(path.read_bytes()).hexdigest()
        for folder in (node.layout.conf_dir, node.layout.bin_dir, node.layout.state_dir)
        for path in sorted(folder.rglob("*"))
        if path.is_file()
    }
    found["sockets"] = [
        str(path) for path in node.layout.run_dir.rglob("*") if path.exists() and not path.is_dir()
    ]
    found["namespaces"] = node.exec(["ip", "netns"]).stdout
    return found


def steady(value: Any) -> Any:
    """The value without parts that change by themselves."""
    match value:
        case dict():
            return {key: steady(item) for key, item in value.items() if key not in _FLEETING}
        case list():
            return [steady(item) for item in value if steady(item)]
        case _:
            return value


def differences(before: dict[str, Any], after: dict[str, Any]) -> list[str]:
    """The lines that only one of two dumps has."""
    lines = []
    for kind, old in before.items():
        olds, news = ({json.dumps(item) for item in listed(of)} for of in (old, after[kind]))
        lines += [f"{kind} gone: {item}" for item in sorted(olds - news)]
        lines += [f"{kind} new: {item}" for item in sorted(news - olds)]
    return lines


def listed(value: Any) -> list[Any]:
    match value:
        case dict():
            return sorted(value.items())
        case str():
            return value.splitlines()
        case _:
            return list(value)


def switches(node: Node) -> dict[str, str]:
    """The host's sysctls by name, including those of single devices."""
    lines = [
        line
        for script in (_SWITCHES, _HOST_SWITCHES)
        for line in node.exec(["bash", "-c", script]).stdout.splitlines()
    ]
    pairs = (line.partition(":") for line in lines)
    return {f"net.{name.replace('/', '.')}": value for name, _, value in pairs}


@pytest.fixture(scope="module")
def lab() -> Iterator[Lab]:
    """A lab without running services."""
    made = Lab.create(LabSpec(name=f"t-uninstall-{os.getpid()}", nodes=2))
    try:
        yield made
    finally:
        made.down()


def foreign_things(node: Node) -> None:
    """Creates objects of other programs. They must still exist afterwards."""
    node.exec(["ip", "link", "add", "other0", "type", "bridge"])
    node.exec(["ip", "addr", "add", "192.0.2.1/24", "dev", "other0"])
    node.exec(["ip", "link", "set", "other0", "addrgenmode", "none", "up"])
    node.exec(["ip", "route", "add", "198.51.100.0/24", "dev", "other0"])
    node.exec(["ip", "rule", "add", "from", "192.0.2.7", "lookup", "99", "pref", "500"])
    rules = "table ip other { chain c { type filter hook forward priority 0; policy drop; }; }"
    assert node.exec(["nft", rules]).returncode == 0
    (node.layout.conf_dir / "99-other.conflist").write_text("{}")
    (node.layout.bin_dir / "other").write_text("x")


def settle(node: Node) -> None:
    """Waits until duplicate address detection has finished (RFC 4862, 5.4)."""
    wait_until(lambda: "tentative" not in node.exec(["ip", "-6", "addr"]).stdout)


def used(lab: Lab, node: Node) -> None:
    """Uses all functions of a node."""
    one, two = node.add_pod("one"), node.add_pod("two")
    far = lab.node("n2").add_pod("far")
    # Shortly after the start, a node may learn of the other one later than its runtime adds pods.
    deadline = time.monotonic() + 20.0
    while unreachable := traffic.unreachable_pairs([one, two, far]):
        assert time.monotonic() < deadline, unreachable
    for argv in (["hide"], ["expose"], ["attach", "two"], ["detach", "two"]):
        assert node.exec(["weave", *argv]).returncode == 0
    # An attached process that ends without a detach.
    with nameless_process(node) as process:
        assert node.exec(["weave", "attach", str(process.pid)]).returncode == 0
    for name in ("one", "two"):
        node.delete_pod(name)


def test_reset_leaves_only_the_settings_that_it_names(lab: Lab) -> None:
    node = lab.node("n1")
    foreign_things(node)
    settle(node)
    before, switches_before = dump(node), switches(node)
    lab.start()
    while_there = dump(node)
    used(lab, node)

    done = node.exec(["weave", "reset"])
    after_reset = dump(node)
    early = node.exec(["weave", "reset", "--files"])
    node.stop()
    removed = node.exec(["weave", "reset", "--files"])

    assert done.returncode == 0, done.stderr
    said = {
        line.removeprefix("left as it is: ").partition("=")[0].split()[0]
        for line in done.stdout.splitlines()
        if line.startswith("left as it is: ")
    }
    # The kernel changes other sysctls together with these. It must be enough to
    # restore the named ones.
    for name in said:
        node.exec(["sysctl", "-qw", f"{name}={switches_before[name]}"])
    assert {key for key in before if while_there[key] != before[key]} >= {
        *("links", "addresses", "routes", "nftables", "files", "sockets")
    }
    on_disk = {"files", "sockets"}
    assert [
        line for line in differences(before, after_reset) if line.split()[0] not in on_disk
    ] == []
    assert early.returncode == 1
    assert removed.returncode == 0, removed.stderr
    assert differences(before, dump(node)) == []
    assert said == {"net.ipv4.ip_forward"}
    assert differences({"switches": switches_before}, {"switches": switches(node)}) == []


def test_node_can_be_installed_again(lab: Lab) -> None:
    node = lab.node("n1")
    # The program that starts the services creates their folders.
    services.make_folders(node.layout)

    lab.start()
    pod = node.add_pod("again")

    assert traffic.unreachable_pairs([pod, lab.node("n2").pod("far")]) == []


@pytest.mark.parametrize("end", ["stop", "kill"])
def test_cleanup_without_services_leaves_only_forwarding(end):
    """These are the commands of images/cleanup."""
    spec = LabSpec(f"t-cleanup-{os.getpid()}", 2, RANGES, ON | {"WEAVE_EGRESS": EGRESS})
    with Lab.create(spec) as lab:
        node = lab.node("n1")
        foreign_things(node)
        node.exec(["sysctl", "-qw", "net.ipv4.ip_forward=1", "net.ipv6.conf.all.forwarding=1"])
        node.exec(["sysctl", "-qw", "net.ipv6.conf.eth0.accept_ra=2"])
        settle(node)
        before, switches_before = dump(node), switches(node)
        lab.start()
        pods = [node.add_pod("pay-1"), lab.node("n2").add_pod("far")]
        wait_until(lambda: not traffic.unreachable_pairs(pods), 20)
        wait_until(lambda: switches(node)[LATE_RESETS] == "1", 20)
        getattr(node, end)()

        files = node.exec(["weave", "reset", "--files", "--force"])
        kernel = node.exec([sys.executable, "-m", "weave_router.cleanup"])

        assert (files.returncode, kernel.returncode) == (0, 0), files.stderr + kernel.stdout
        # The runtime removes the namespace of a pod.
        assert [each for each in differences(before, dump(node)) if "pay-1" not in each] == []
        assert differences({"switches": switches_before}, {"switches": switches(node)}) == []
