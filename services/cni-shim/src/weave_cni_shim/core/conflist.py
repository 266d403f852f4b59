"""The network configuration list that tells a runtime to call us."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence

from weave_model.attachment import NETWORK
from weave_model.footprint import FOOTPRINT

# Runtimes with a libcni before 1.3 refuse an unknown cniVersion. Newer ones choose the highest
# version from cniVersions that they support (S17).
_PREFERRED = "1.0.0"
OFFERED = ("0.4.0", "1.0.0", "1.1.0")

# The reference plugins whose work a conflist can have. Our own entry does that of `bandwidth`,
# because a chained plugin would cost each pod the start of a program.
PORTMAP, BANDWIDTH = CHAINABLE = ("portmap", "bandwidth")
_PORTMAP_ENTRY = {"type": PORTMAP, "capabilities": {"portMappings": True}, "snat": True}
# The key that lists our reference plugins. It tells them from those that an operator has added.
WRITTEN_BY_US = "weaveNetChain"
# In our own entry: no portmap of an operator follows, so the router may write rules for host ports.
KEEPS_HOST_PORTS = "keepHostPorts"


def render(
    *,
    mtu: int,
    chain: Sequence[str],
    versions: Sequence[str] = OFFERED,
    types: Mapping[str, str] | None = None,
    runs_portmap: bool = True,
) -> str:
    """The text of the conflist. `mtu` 0: the router decides. `chain` names entries of CHAINABLE.

    `versions`: the versions from OFFERED that all plugins of the chain support, oldest first. There
    is at least one. `types`: the executables of the plugins, if they have other names.
    Without `runs_portmap`, only the router writes the rules of host ports.
    """
    # Runtimes pass only what a plugin declares. Without portmap, a host port causes a warning.
    capabilities = {"ips": True, "mac": True, "portMappings": True}
    own: dict[str, object] = {"type": FOOTPRINT.executable, "capabilities": capabilities}
    if BANDWIDTH in chain:
        capabilities[BANDWIDTH] = True
    if PORTMAP in chain:
        own[KEEPS_HOST_PORTS] = True
    if mtu:
        own["mtu"] = mtu
    names = [PORTMAP] if PORTMAP in chain and runs_portmap else []
    chained = [_PORTMAP_ENTRY | {"type": (types or {}).get(name, name)} for name in names]
    body = {
        "cniVersion": _PREFERRED if _PREFERRED in versions else versions[-1],
        "cniVersions": list(versions),
        "name": NETWORK,
        "plugins": [own, *chained],
        WRITTEN_BY_US: names,
    }
    return json.dumps(body, indent=2) + "\n"
