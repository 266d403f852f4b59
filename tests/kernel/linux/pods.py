"""Pods as links of the real kernel, seen from inside."""

from __future__ import annotations

from tests.kernel.namespaces import Netns
from tests.kernel.rig import Rig
from tests.waiting import wait_until
from weave_router.attach.pod_ports import pod_link
from weave_router.core.attach.attachments import Record


def second_network(pod: Netns) -> None:
    """An interface as another plugin creates it."""
    pod.run(*["ip", "link", "add", "net1", "type", "veth", "peer", "name", "far"])
    for device in ("far", "net1"):
        pod.bring_up(device)
    pod.run(*["ip", "addr", "add", "192.168.77.2/24", "dev", "net1"])


def shown(pod: Netns) -> list[str]:
    """The complete output of `ip` for a sandbox."""
    # A second or two after the ADD, duplicate address detection changes the link-local address.
    wait_until(lambda: not pod.run("ip", "-6", "addr", "show", "up", "tentative"))
    commands = ("link", "addr", "route show table all", "-6 route show table all", "neigh")
    return [pod.run("ip", *command.split()) for command in commands]


def repair(rig: Rig, record: Record) -> None:
    """Repairs a sandbox as the router does after a change in it."""
    rig.do(lambda: rig.kernel.repair(pod_link(record, record.routes), rig.sandbox))
