"""Reports if packets between pods of an old network pass no policy.

These pods share a bridge. npc does not turn its filtering on, because the setting also applies to
the bridges of other programs.
"""

from __future__ import annotations

import socket
from collections import Counter
from collections.abc import Callable, Collection, Iterable
from pathlib import Path

from weave_model.prefix import Family, Prefix, overlap
from weave_policy.facts import Pod
from weave_runtime.tasks.pulse import pulse
from weave_runtime.tasks.retried import Retried
lazy from weave_kubernetes.old_networks import REMAINS

_SETTINGS = {
    Family.IPV4: "net.bridge.bridge-nf-call-iptables",
    Family.IPV6: "net.bridge.bridge-nf-call-ip6tables",
}
_LOOK_S = 1.0


async def check(old_ranges: Collection[Prefix], pods: Callable[[], Iterable[Pod]]) -> None:
    """Looks until it is cancelled. `pods` gives those of this node, if there are policies."""
    with Retried("enforce policies between old pods") as enforcing:
        while True:
            enforcing.note(why_unfiltered(old_ranges, pods()))
            await pulse(_LOOK_S)


def why_unfiltered(old_ranges: Collection[Prefix], pods: Iterable[Pod]) -> str:
    """Empty: policies see all packets between these pods."""
    old = Counter(a.family for pod in pods for a in pod.addresses if overlap([a], old_ranges))
    off = [f"{name}=1" for family, name in _SETTINGS.items() if old[family] > 1 and _is_off(name)]
    # Pods with links of their own have no bridge.
    if not off or any(name.startswith(REMAINS.pod_links) for _, name in socket.if_nameindex()):
        return ""
    return f"load the module br_netfilter, and set {' and '.join(off)}"


def _is_off(setting: str) -> bool:
    try:
        return Path("/proc/sys", *setting.split(".")).read_text().strip() == "0"
    except OSError:
        return True
