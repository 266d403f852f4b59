"""Names network managers that work on the router's devices, and what others have put there.

A pod can reach such a manager while the rules are flushed. So the routes and addresses that it has
learnt on these devices are removed.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator
from functools import partial

from weave_model.prefix import Family, Prefix
from weave_netlink.addresses import FoundAddress
from weave_router.core import naming
from weave_router.core.gateways import networks_behind
from weave_router.kernel.host import managers
from weave_router.node.node import Node
from weave_router.node.problems import Problem
from weave_runtime.tasks.cancelling import in_thread
from weave_runtime.tasks.retried import Retried
from weave_runtime.tasks.waits import is_set_within

# No event reports a socket. So the check repeats soon after a change, and while it finds something.
_SOON_S = 2.0
# A manager takes a new device within this time. dhcpcd first waits for a random time.
_REACTION_S = 3.0
# The first search ends then, even if the router could not create its devices.
_PATIENCE_S = 30.0
# Between two checks: at least this, and so many times as long as the last one took.
_PAUSE_S, _PAUSE_FACTOR = 1.0, 10
_MAX_NAMED = 3
_LINK_LOCAL = Prefix.parse("169.254.0.0/16"), Prefix.parse("fe80::/10")
_SOURCE = "network managers"
_PATTERNS = "weave*", "vethwe*", *naming.VXLAN.values()
# The file that keeps each manager away, and its lines.
FILES = {
    managers.DHCPCD: ("/etc/dhcpcd.conf", [f"denyinterfaces {' '.join(_PATTERNS)}"]),
    managers.NETWORKD: (
        "/etc/systemd/network/00-weave.network",
        ["[Match]", f"Name={' '.join(_PATTERNS)}", "[Link]", "Unmanaged=yes"],
    ),
    managers.NETWORK_MANAGER: (
        "/etc/NetworkManager/conf.d/weave.conf",
        ["[keyfile]", "unmanaged-devices+=" + ",".join(f"interface-name:{p}" for p in _PATTERNS)],
    ),
}


class ManagerCheck:
    """Belongs to one event loop."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._work = Retried("look for foreign routes on the devices of weave-net")
        self._wake = asyncio.Event()

    def request(self) -> None:
        """Requests a check soon. Idempotent; never blocks."""
        self._wake.set()

    async def run(self) -> None:
        """Checks on request and at intervals forever."""
        data_path, examined_at = self._node.data_path, time.monotonic() + _PATIENCE_S
        while True:
            began, repeats = time.monotonic(), self._wake.is_set()
            self._wake.clear()
            if data_path.probe_ports:
                examined_at = min(examined_at, began + _REACTION_S)
            with self._work.attempt():
                texts = await self._look()
                self._node.problems.tell(_SOURCE, [Problem("network-manager", t) for t in texts])
                repeats |= bool(texts)
            if began >= examined_at:
                data_path.pass_examination()
            await asyncio.sleep(max(_PAUSE_S, _PAUSE_FACTOR * (time.monotonic() - began)))
            if not data_path.is_host_examined:
                continue
            usual_s = self._node.settings.resync_interval_s
            await is_set_within(self._wake, _SOON_S if repeats or self._work.failure else usual_s)

    async def _look(self) -> list[str]:
        node = self._node
        devices = naming.BRIDGE, *naming.VXLAN.values(), *naming.PROBE_LINKS
        links = frozenset((*devices, *(record.link for record in node.attachments)))
        found = await in_thread(partial(managers.traces, links))
        learnt = [route for route in found.routes if route.is_learnt]
        leased = [(device, each) for device, each in found.addresses if _is_leased(device, each)]
        if (learnt or leased) and node.settings.repairs_drift:
            await in_thread(partial(managers.remove, learnt, [each for _, each in leased]))
            notes = [f"route {r.destination} was learnt on {r.device}" for r in learnt]
            notes += (f"address {each.address} was learnt on {device}" for device, each in leased)
            node.data_path.drift.note(_SOURCE, dict.fromkeys(notes, True))
        texts = list(map(_advice, found.managers))
        if foreign := sorted(self._foreign(found)):
            named = ", ".join(foreign[:_MAX_NAMED]) + " and more" * (len(foreign) > _MAX_NAMED)
            texts.append(
                f"another program has added {named}: keep it off these devices, and remove that"
            )
        return texts

    def _foreign(self, found: managers.Traces) -> Iterator[str]:
        node = self._node
        for device, each in found.addresses:
            address = each.address
            is_harmless = address.family is Family.IPV6 and naming.is_link_local(address)
            # On the other devices, the reconciler removes them.
            if not (is_harmless or naming.is_own_device(device)):
                yield f"address {address} on {device}"
        # An operator has reasons to route networks to these.
        pods = node.settings.gateway_pods
        gateways = {
            r.link for r in node.attachments if networks_behind(r.attachment.workload, pods)
        }
        for route in found.routes:
            if route.is_learnt or route.device not in (naming.BRIDGE, *gateways):
                yield f"route {route.destination} on {route.device}"


def _is_leased(device: str, found: FoundAddress) -> bool:
    """A lease can last for ever, so each address on a pod's device counts. A manager chooses
    link-local ones itself, and would add them again."""
    return not (naming.is_own_device(device) or any(p.contains(found.address) for p in _LINK_LOCAL))


def _advice(manager: str) -> str:
    path, lines = FILES[manager]
    quoted, noun = ", ".join(f"`{line}`" for line in lines), "lines" if lines[1:] else "line"
    return (
        f"a network manager, probably {manager}, manages the devices of weave-net: "
        f"begin {path} with the {noun} {quoted}, and run `systemctl restart {manager}`"
    )
