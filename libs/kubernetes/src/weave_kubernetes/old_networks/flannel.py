"""flannel runs as a DaemonSet, and has its settings in a ConfigMap."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from weave_kubernetes.objects import annotated, full_name, pod_spec
from weave_kubernetes.old_networks.form import (
    VXLAN_PORTS,
    Finding,
    Level,
    OldNetwork,
    Remains,
    Settings,
    Sight,
    Unreadable,
)
from weave_kubernetes.old_networks.references import flags, has_image, is_true, started, with_image
lazy from weave_kubernetes.survey import prefixes

_IMAGE = "flannel"
_ANNOTATIONS = "flannel.alpha.coreos.com"
_CHOOSE_UNDERLAY = ("iface", "iface-can-reach", "iface-regex", "public-ip", "public-ipv6")
_VXLAN_HEADERS = 50


class Flanneld(NamedTuple):
    """flanneld runs like this. `backend` is empty and `port` is 0 if they are not known."""

    settings: Settings
    backend: str
    port: int


def flanneld(sight: Sight) -> Flanneld:
    """Reads its container and its ConfigMap. Raises Unreadable."""
    agent = started(with_image(sight.agent, _IMAGE), sight.lookup)
    options = {
        name.removeprefix("FLANNELD_").lower().replace("_", "-"): value
        for name, value in agent.variables.items()
        if name.startswith("FLANNELD_")
    } | flags(agent.words)
    file = options.get("net-config-path", "net-conf.json").rpartition("/")[2]
    volumes = pod_spec(sight.agent).get("volumes", ())
    mounted = [each["configMap"]["name"] for each in volumes if "configMap" in each]
    maps = [each for name in mounted for each in sight.lookup("configmaps", name) or ()]
    texts = [each.get("data", {}).get(file) for each in maps]
    published = annotated(sight.nodes, f"{_ANNOTATIONS}/backend-type")
    try:
        # Go reads the keys in any case.
        given = json.loads(next(filter(None, texts), "{}").lower())
        backend = given.get("backend", {"type": "udp"} if given else {})
        kind = str(backend.get("type") or min(published, default=""))
        port, mtu = int(backend.get("port", 0)), int(backend.get("mtu", 0))
    except (ValueError, TypeError, AttributeError) as error:
        raise Unreadable(f"cannot read {file} of {full_name(sight.agent)}: {error}") from error
    ranges = [
        given.get("enableipv4", True) and given.get("network"),
        given.get("enableipv6") and given.get("ipv6network"),
    ]
    unread = [name for name in agent.unread if re.match("FLANNELD_|envFrom", name)]
    settings = Settings(
        ranges=prefixes(ranges),
        mtu=max(mtu - _VXLAN_HEADERS, 0),
        own_underlay=own_underlay(sight, options),
        no_masquerade="" if is_true(options.get("ip-masq")) else "flannel runs without --ip-masq",
        enforces_policies=has_image(sight.agent, "kube-network-policies"),
        routes_without_tunnel=bool(backend.get("directrouting")) or kind == "host-gw",
        nodes_have_pod_address=kind != "host-gw",
        unread=tuple(sorted(unread if given else [*unread, file])),
    )
    return Flanneld(settings, kind, port if kind == "vxlan" else 0)


def own_underlay(sight: Sight, options: Mapping[str, str]) -> str:
    """Each agent publishes the address that it chose. Without that, only the options tell."""
    chosen = [f"--{name}={options[name]}" for name in _CHOOSE_UNDERLAY if options.get(name)]
    keys = (f"{_ANNOTATIONS}/public-ip", f"{_ANNOTATIONS}/public-ipv6")
    published = prefixes([each for key in keys for each in annotated(sight.nodes, key)])
    if not published:
        return " ".join(chosen)
    others = sight.beside_internal(published)
    return " ".join(chosen or [f"the address {others[0]}"]) if others else ""


def _check(sight: Sight) -> Iterator[Finding]:
    _, backend, port = flanneld(sight)
    if backend not in ("", "vxlan", "host-gw"):
        # wireguard drops sources outside a node's lease, and ipsec sends them unencrypted.
        text = f"flannel has the backend {backend}. Only vxlan and host-gw can carry new pods."
        yield Finding(Level.STOP, text)
    # 0 is the kernel's default, 8472.
    if port not in (0, *VXLAN_PORTS):
        yield Finding(
            Level.STOP,
            f"flannel's VXLAN has the port {port}. Through it, a new pod could send from any "
            "address, because weave-net guards only 8472 and 4789. Give flannel one of these.",
        )


NETWORK = OldNetwork(
    name="flannel",
    is_agent=lambda item: bool(with_image(item, _IMAGE)),
    plugin="flannel",
    read=lambda sight: flanneld(sight).settings,
    check=_check,
    remains=Remains(
        devices=(r"flannel(0|\.ipip|(-v6)?\.\d+|-wg(-v6)?)",),
        shared_devices=("cni0",),
        bridges=("cni0",),
        chains=("FLANNEL-",),
        comments=("flanneld ",),
        tables=("flannel-ipv4", "flannel-ipv6"),
        executables=("flannel",),
        folders=("run/flannel", "var/lib/cni/flannel", "var/lib/cni/networks/cbr0"),
    ),
)
