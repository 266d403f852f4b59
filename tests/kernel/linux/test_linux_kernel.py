"""The real kernel passes the contract, and the router changes nothing of other programs."""

from __future__ import annotations

import contextlib
import json
import os
import resource
import subprocess
import tempfile
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from tests.kernel.attach_contract import *  # noqa: F403 - the tests of the contract
from tests.kernel.kernel_contract import *  # noqa: F403 - the tests of the contract
from tests.kernel.look_contract import *  # noqa: F403 - the tests of the contract
from tests.kernel.namespaces import Netns
from tests.kernel.rig import Rig, inputs
from tests.kernel.tracking import Tracking
from tests.kernel.tracking_contract import *  # noqa: F403 - the tests of the contract
from tests.kernel.tracking_contract import OUTSIDE
from weave_model.errors import Invalid
from weave_netlink.socket import NetlinkSocket
from weave_netlink.wire import Message, Request
from weave_router.core.attach.identity import SandboxIdentity
from weave_router.core.changes.diff import LoadRuleset, diff
from weave_router.core.errors import KernelRefused, NoEntry
from weave_router.core.rules import ruleset
from weave_router.core.rules.ruleset import RulesetOptions
from weave_router.core.settings import Settings
from weave_router.kernel.netlink import rules
from weave_router.kernel.pods import found_pods, namespace, sandboxes
from weave_router.testing.features import RULES

pytestmark = pytest.mark.kernel

NOBODY = 65534

MAX_RENEWALS = 200


def test_invalid_ruleset_is_refused_and_the_old_one_stays(rig: Rig) -> None:
    desired = rig.reconcile(inputs())
    broken = LoadRuleset("chain guard { no such rule\n}\n")

    failed = rig.do(lambda: rig.kernel.apply([broken]))

    assert [item.operation for item in failed] == [broken]
    assert "syntax error" in failed[0].reason
    assert diff(desired, rig.found()) == []


@pytest.mark.parametrize("exposed", [True, False])
def test_ruleset_loads_without_protocol_and_service_names(*, exposed: bool) -> None:
    """An image without /etc/protocols and /etc/services must work like a complete Debian."""
    options = RulesetOptions(
        Settings(no_masq_local=False), exposed=exposed, mark_forwarded=True, features=RULES
    )
    text = ruleset.replacement(ruleset.text(options), [])
    without = "for f in protocols services; do mount --bind /dev/null /etc/$f; done; nft -c -f -"

    done = subprocess.run(
        ["unshare", "--mount", "--net", "sh", "-ec", without],
        input=text,
        text=True,
        capture_output=True,
        timeout=30,
        check=False,
    )

    assert done.returncode == 0, done.stderr


def test_namespace_paths_skip_an_unreadable_folder(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Docker closes its folder to all users except root. The router used to exit there."""
    with tempfile.TemporaryDirectory() as made:
        root = Path(made)
        root.chmod(0o755)
        shut, opened = root / "docker" / "netns", root / "netns"
        for folder in (shut, opened):
            folder.mkdir(parents=True)
        (opened / "pod").touch()
        shut.parent.chmod(0o700)

        os.seteuid(NOBODY)
        try:
            found = list(found_pods.mounted((shut, opened, root / "none")))
        finally:
            os.seteuid(0)

    assert found == [opened / "pod"]


def test_found_shows_rules_changed_by_other_programs(rig: Rig, node: Netns) -> None:
    desired = rig.reconcile(inputs())
    node.run("nft", "flush", "chain", "inet", "weave", "guard")

    assert diff(desired, rig.found()) == [LoadRuleset(desired.ruleset)]

    rig.reconcile(inputs())
    assert diff(desired, rig.found()) == []


@pytest.mark.parametrize("device", ["weave", "vxlan-6784", "vethwepl*"])
def test_apply_brings_a_device_up_with_all_its_routes(rig: Rig, node: Netns, device: str) -> None:
    rig.reconcile(inputs())
    record = rig.attach(rig.record())
    desired = rig.reconcile(inputs(record))

    node.run("ip", "link", "set", record.link if "*" in device else device, "down")
    rig.reconcile(inputs(record))

    assert diff(desired, rig.found()) == []


def test_apply_recreates_removed_devices(rig: Rig, node: Netns) -> None:
    desired = rig.reconcile(inputs())

    node.run("ip", "link", "del", "vxlan-6784")
    node.run("ip", "link", "del", "weave")
    rig.reconcile(inputs())

    assert diff(desired, rig.found()) == []


def test_apply_repairs_an_address_with_another_prefix_length(rig: Rig, node: Netns) -> None:
    desired = rig.reconcile(inputs())
    for address in ("10.32.0.1", "fd00:32::1"):
        node.run("ip", "addr", "del", address, "dev", "weave")
        length = "128" if ":" in address else "32"
        node.run("ip", "addr", "add", f"{address}/{int(length) - 8}", "dev", "weave")

    rig.reconcile(inputs())

    assert diff(desired, rig.found()) == []


@pytest.mark.parametrize("path", ["/etc/hostname", "/proc/self/ns/uts", "/dev/null"])
def test_attach_rejects_a_file_that_is_not_a_network_namespace(rig: Rig, path: str) -> None:
    record = rig.record()

    with pytest.raises(Invalid, match=path):
        rig.attach(replace(record, attachment=replace(record.attachment, netns_path=path)))


def test_remove_connections_covers_all_tracking_zones(rig: Rig, node: Netns) -> None:
    """Other programs on the host may track packets of pods in their own zone."""
    rig.track(OUTSIDE)
    Tracking(node).track(OUTSIDE, zone=7)

    removed = rig.do(lambda: rig.kernel.tracking.remove({OUTSIDE.source}))

    assert removed == 2
    assert rig.tracked() == set()


def test_remove_connections_fails_without_privileges(rig: Rig) -> None:
    rig.track(OUTSIDE)

    def try_without_privileges() -> None:
        os.seteuid(NOBODY)
        try:
            rig.kernel.tracking.remove({OUTSIDE.source})
        finally:
            os.seteuid(0)

    with pytest.raises(KernelRefused, match="tracked connections: Operation not permitted"):
        rig.do(try_without_privileges)

    assert rig.do(lambda: rig.kernel.tracking.remove({OUTSIDE.source})) == 1


def test_calls_fail_with_a_reason_when_no_file_descriptor_is_left(rig: Rig) -> None:
    rig.reconcile(inputs())
    record = rig.attach(rig.record())
    other = rig.record("c2", "eth1", "10.32.0.3")
    path, known = rig.sandbox, record.identity
    pod = rig.pod_link(other, ())

    with no_descriptor_left():
        for work in (
            lambda: rig.kernel.inspect(path, record.link, known),
            lambda: rig.kernel.sandbox_events(path, known),
            lambda: rig.kernel.identify(path),
            lambda: rig.kernel.attach(pod, path),
        ):
            with pytest.raises(NoEntry, match="Too many open files"):
                work()
        assert rig.kernel.has_link(record.link)
        assert not rig.kernel.has_link(other.link)


@contextlib.contextmanager
def no_descriptor_left() -> Iterator[None]:
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    highest = max(int(entry.name) for entry in Path("/proc/self/fd").iterdir())
    with contextlib.ExitStack() as stack:
        resource.setrlimit(resource.RLIMIT_NOFILE, (highest + 1, limits[1]))
        stack.callback(resource.setrlimit, resource.RLIMIT_NOFILE, limits)
        with contextlib.suppress(OSError):
            while True:
                stack.callback(os.close, os.open("/dev/null", os.O_RDONLY))
        yield


def test_links_of_pods_have_one_queue(rig: Rig, node: Netns, pod: Netns) -> None:
    """With more, the kernel waits for all CPUs while it creates a link."""
    rig.reconcile(inputs())
    record = rig.attach(rig.record())

    for space, name in ((node, record.link), (pod, "eth0")):
        (link,) = json.loads(space.run("ip", "-details", "-json", "link", "show", "dev", name))
        assert (link["num_tx_queues"], link["num_rx_queues"]) == (1, 1)


def test_thread_returns_from_a_sandbox_even_after_a_failure(node: Netns, pod: Netns) -> None:
    def visit() -> tuple[tuple[int, int], tuple[int, int]]:
        with namespace.OpenedNamespace(pod.path) as opened:
            inside = namespace.visit(opened, lambda: namespace.identity(namespace.OWN_NAMESPACE))
            with pytest.raises(ZeroDivisionError):
                namespace.visit(opened, lambda: 1 // 0)
        return inside, namespace.identity(namespace.OWN_NAMESPACE)

    assert node.call(visit) == (namespace.identity(pod.path), namespace.identity(node.path))


def test_inspect_stops_reading_at_the_limit_of_entries(rig: Rig, pod: Netns) -> None:
    rig.reconcile(inputs())
    record = rig.attach(rig.record())
    many = (f"route add 10.{n >> 8}.{n & 255}.0/24 dev eth0" for n in range(sandboxes.MAX_ENTRIES))
    subprocess.run(pod.command("ip", "-batch", "-"), input="\n".join(many), text=True, check=True)

    found = rig.do(lambda: rig.kernel.inspect(rig.sandbox, record.link))

    assert found is not None
    assert (found.is_cut, found.up, found.mtu) == (True, True, record.mtu)


def test_dump_is_empty_for_an_unsupported_address_family(pod: Netns) -> None:
    """This happens for IPv6 if the kernel was started without it. The test uses DECnet, which
    no kernel has any more."""
    decnet = bytes([12, *[0] * 11])

    def dump() -> tuple[list[Message], list[Message]]:
        with NetlinkSocket() as socket:
            request = Request(rules.RTM_GETRULE, 0, decnet, "rules")
            return socket.dump(request), socket.dump_few(request, 10)

    assert pod.call(dump) == ([], [])


def test_identify_distinguishes_sandboxes_with_the_same_inode_number(rig: Rig, pod: Netns) -> None:
    """The kernel soon uses an inode number again. Its cookies are unique since Linux 5.14."""

    def identify() -> SandboxIdentity:
        found = rig.do(lambda: rig.kernel.identify(pod.path))
        assert found is not None
        return found

    seen = [identify()]
    while len({identity.inode for identity in seen}) == len(seen) < MAX_RENEWALS:
        pod.renew()
        seen.append(identify())

    assert len(seen) < MAX_RENEWALS, "no inode number was given again"
    assert len(set(seen)) == len(seen)


def test_objects_of_other_programs_stay_unchanged(rig: Rig, node: Netns) -> None:
    node.run("ip", "link", "add", "foreign0", "type", "bridge")
    node.bring_up("foreign0")
    node.run("ip", "addr", "add", "192.0.2.1/24", "dev", "foreign0")
    node.run("ip", "route", "add", "198.51.100.0/24", "dev", "foreign0", "table", "6785")
    node.run("ip", "route", "add", "203.0.113.0/24", "dev", "foreign0", "proto", "85")
    node.run("ip", "rule", "add", "preference", "6783", "iif", "foreign0", "lookup", "6785")
    node.run(
        "nft", "add table inet weave-foreign { set s { type ipv4_addr; } ; chain c { drop; } ; }"
    )
    node.run("nft", "add element inet weave-foreign s { 192.0.2.7 }")

    def dump() -> list[str]:
        commands = ["ip link", "ip addr", "ip route show table all", "ip rule", "ip -6 rule"]
        commands += ["ip -6 route show table all", "ip neigh", "nft list ruleset"]
        return [line for command in commands for line in node.run(*command.split()).splitlines()]

    before = dump()
    rig.reconcile(inputs())
    record = rig.attach(rig.record())
    rig.reconcile(inputs(record))
    assert dump() != before

    rig.do(rig.kernel.reset)

    gone, new = set(before) - set(dump()), set(dump()) - set(before)
    assert (gone, new) == (set(), set())


def test_mtu_and_source_of_a_tunnel_change_together_in_place(rig: Rig, node: Netns) -> None:
    wanted = inputs()
    rig.reconcile(replace(wanted, options=replace(wanted.options, routes_choose_source=True)))
    (before,) = node.ip_json("link", "show", "vxlan-6784")

    desired = rig.reconcile(replace(wanted, options=replace(wanted.options, mtu=1390)))

    assert diff(desired, rig.found()) == []
    (after,) = node.ip_json("link", "show", "vxlan-6784")
    assert (after["ifindex"], after["mtu"]) == (before["ifindex"], 1390)


def test_neighbours_of_a_changed_tunnel_are_back_before_the_rules_load(
    rig: Rig, node: Netns
) -> None:
    desired = rig.reconcile(inputs())
    links = frozenset(replace(link, arp=True) for link in desired.links)
    former = diff(replace(desired, links=links), rig.found())
    assert node.call(lambda: rig.kernel.apply(former)) == []
    operations = diff(desired, replace(rig.found(), ruleset=""))

    early = operations[: operations.index(LoadRuleset(desired.ruleset))]
    assert node.call(lambda: rig.kernel.apply(early)) == []

    assert diff(desired, rig.found()) == []
