"""The contract of `weave_router.kernel.api` for links of pods. The real kernel
and the simulated one pass these tests."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

import pytest

from tests.kernel.rig import Rig, inputs
from weave_model.errors import Invalid
from weave_model.prefix import Prefix
from weave_router.core.attach import ports, sandbox
from weave_router.core.changes.diff import diff
from weave_router.core.errors import HostNamespace, InterfaceTaken, NoSuchNamespace
from weave_router.core.planner import plan


def test_attach_creates_the_objects_that_the_planner_expects(rig: Rig) -> None:
    rig.reconcile(inputs())

    record = rig.attach(rig.record())

    found = rig.found()
    assert diff(plan.plan(inputs(record), found), found) == []


def test_attach_configures_the_sandbox_as_requested(rig: Rig) -> None:
    rig.reconcile(inputs())

    record = rig.attach(rig.record())

    found = rig.do(lambda: rig.kernel.inspect(rig.sandbox, record.link))
    assert not record.is_separate
    assert sandbox.differences(sandbox.of(record), found) == []


def test_second_interface_gets_no_default_route(rig: Rig) -> None:
    rig.reconcile(inputs())
    rig.attach(rig.record())

    second = rig.attach(rig.record("c1", "net1", "10.32.0.3", "fd00:32::3"))

    found = rig.do(lambda: rig.kernel.inspect(rig.sandbox, second.link))
    assert (second.routes, second.is_separate) == ((), True)
    assert sandbox.differences(sandbox.of(second), found) == []


def test_second_interface_gets_the_default_route_of_a_missing_family(
    rig: Rig,
) -> None:
    rig.reconcile(inputs())
    rig.attach(rig.record("c1", "eth0", "10.32.0.2"))

    second = rig.attach(rig.record("c1", "net1", "10.32.0.3", "fd00:32::3"))

    assert [str(route.destination) for route in second.routes] == ["::/0"]


def test_separate_gives_an_attached_interface_its_own_table(rig: Rig) -> None:
    rig.reconcile(inputs())
    record = rig.attach(rig.record())
    pod = rig.pod_link(record, record.routes)

    rig.do(lambda: rig.kernel.separate(pod, rig.sandbox))

    found = rig.do(lambda: rig.kernel.inspect(rig.sandbox, record.link))
    assert found is not None
    assert found.separated == set(record.attachment.addresses)


def test_detach_restores_the_state_before_the_attach(rig: Rig) -> None:
    rig.reconcile(inputs())
    before = rig.found()
    record = rig.attach(rig.record())

    closing = ports.closing(ports.port(record))
    rig.do(lambda: rig.kernel.apply_to_pod(closing))
    first = rig.do(lambda: rig.kernel.detach(record.link))
    second = rig.do(lambda: rig.kernel.detach(record.link))

    assert (first, second) == (True, False)
    assert rig.found() == before
    assert rig.do(lambda: rig.kernel.inspect(rig.sandbox, record.link)) == sandbox.SandboxFound()


def test_closing_a_port_succeeds_when_repeated(rig: Rig) -> None:
    rig.reconcile(inputs())
    closing = ports.closing(ports.port(rig.attach(rig.record())))

    assert rig.do(lambda: rig.kernel.apply_to_pod(closing)) == []
    assert rig.do(lambda: rig.kernel.apply_to_pod(closing)) == []


def test_attach_replaces_an_old_link_with_the_same_name(rig: Rig) -> None:
    rig.reconcile(inputs())
    record = rig.attach(rig.record())
    left_behind = rig.record("c1", "eth1", "10.32.0.9")

    rig.attach(replace(left_behind, link=record.link))

    found = rig.do(lambda: rig.kernel.inspect(rig.sandbox, record.link))
    assert found is not None
    assert Prefix.parse("10.32.0.9") in found.addresses
    assert record.attachment.addresses[0] not in found.addresses | found.other_addresses


def test_pods_returns_links_with_their_sandboxes(rig: Rig) -> None:
    rig.reconcile(inputs())
    record = rig.attach(rig.record())

    (pod,) = rig.do(rig.kernel.pods)

    assert (pod.link.name, pod.netns_path, pod.interface) == (record.link, rig.sandbox, "eth0")
    assert set(record.attachment.addresses) <= pod.found.addresses


def test_attach_fails_when_another_interface_has_the_name(rig: Rig) -> None:
    rig.reconcile(inputs())
    rig.attach(rig.record())
    before = rig.found()
    other = rig.record("c2", "eth0", "10.32.0.3", "fd00:32::3")

    with pytest.raises(InterfaceTaken):
        rig.attach(other)

    assert rig.found() == before


def test_attach_fails_when_the_namespace_is_missing(rig: Rig) -> None:
    record = rig.record()
    missing = replace(record.attachment, netns_path="/run/netns/never-made")

    with pytest.raises(NoSuchNamespace):
        rig.attach(replace(record, attachment=missing))


def test_attach_rejects_a_path_that_is_not_a_namespace(rig: Rig) -> None:
    record = rig.record()

    with pytest.raises(Invalid):
        rig.attach(replace(record, attachment=replace(record.attachment, netns_path="etc")))


def test_calls_with_a_known_identity_refuse_another_sandbox_at_the_path(rig: Rig) -> None:
    rig.reconcile(inputs())
    record = rig.attach(rig.record())
    path, known = rig.sandbox, record.identity
    assert rig.do(lambda: rig.kernel.identify(path)) == known
    assert rig.do(lambda: rig.kernel.inspect(path, record.link, known)) is not None
    # The router does this too: before Linux 5.14, only a living namespace keeps its inode number.
    watch = rig.do(lambda: rig.kernel.sandbox_events(path, known))

    rig.renew_sandbox()

    assert rig.do(lambda: rig.kernel.identify(path)) != known
    assert rig.do(lambda: rig.kernel.inspect(path, record.link, known)) is None
    with pytest.raises(NoSuchNamespace):
        rig.do(lambda: rig.kernel.sandbox_events(path, known))
    for work in (rig.kernel.attach, rig.kernel.repair):
        with pytest.raises(NoSuchNamespace):
            rig.do(partial(work, rig.pod_link(record, record.routes), path, known))
    found = rig.do(lambda: rig.kernel.inspect(path, record.link))
    watch.close()
    assert found is not None
    assert found.mac == b""


def test_attach_refuses_the_namespace_of_the_host(rig: Rig) -> None:
    record = rig.record()
    own = replace(record.attachment, netns_path=rig.own_namespace)

    with pytest.raises(HostNamespace):
        rig.attach(replace(record, attachment=own))
