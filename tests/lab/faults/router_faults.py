"""Faults while the router of one of the two nodes is down."""

from __future__ import annotations

from dataclasses import replace

from tests.lab.faults import connection_faults, node_faults, path_faults, pod_faults, route_faults
from tests.lab.faults.fault import Cause, Fault, Variation
from tests.lab.faults.healthy import nothing
from tests.lab.faults.route_faults import WITH_FDB, next_hop
from tests.lab.faults.scene import Scene

_KNOWN = {
    fault.name: fault
    for module in (connection_faults, node_faults, path_faults, pod_faults, route_faults)
    for fault in module.FAULTS
}
_PLAIN = ("vxlan",)


def _down(name: str, cause: Cause, *, has_rights: bool = True) -> Cause:
    def without_router(scene: Scene) -> None:
        node = scene.lab.node(name)
        node.kill("router")
        scene.afterwards.callback(node.launch, "router")
        scene.has_rights = has_rights
        cause(scene)

    return without_router


def _own(fault: Fault, only: tuple[str, ...] = _PLAIN, *, has_rights: bool = True) -> Fault:
    """The verdict is the same as with a router."""
    name = f"router down{'' if has_rights else ', no rights'}: {fault.name}"
    return replace(
        fault, name=name, cause=_down("n1", fault.cause, has_rights=has_rights), only=only
    )


def _far(name: str, only: tuple[str, ...] = _PLAIN) -> Fault:
    cause = _down("n2", _KNOWN[name].cause)
    return Fault(f"far router down: {name}", cause, "the router of n2 is down", "n2", only=only)


def _without_fdb_entry(scene: Scene) -> None:
    device, _, mac = next_hop(scene)
    lines = scene.near.exec(["bridge", "fdb", "show", "dev", device]).stdout.splitlines()
    (entry,) = (f"{line} dev {device}" for line in lines if line.startswith(mac))
    scene.run(scene.near, f"bridge fdb del {entry}", undo=f"bridge fdb replace {entry}")


_FDB = Fault("FDB entry deleted", _without_fdb_entry, "has lost the FDB entry", "n2")

FAULTS = [
    _own(_KNOWN["firewall drops one port"], only=()),
    _own(_KNOWN["loopback only"]),
    _own(_KNOWN["target lost its address"]),
    _own(_KNOWN["this node drops incoming tunnel packets"]),
    _own(_FDB, WITH_FDB, has_rights=False),
    _own(_KNOWN["foreign route to another node"], has_rights=False),
    _own(_KNOWN["forwarding is off"], has_rights=False),
    _own(_KNOWN["node's end of the link is down"], has_rights=False),
    _own(_KNOWN["nothing listens"]),
    _far("firewall there refuses it", only=()),
    _far("n2 drops incoming tunnel packets"),
]
VARIATIONS = [
    Variation("router down", _down("n1", nothing), "n2", shown="the connection works", notes=1),
    Variation(
        "far router down",
        _down("n2", nothing),
        "n2",
        shown="its router does not answer",
        only=_PLAIN,
    ),
]
