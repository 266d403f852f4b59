"""Finds the resolvers that a pod asks, to explain why its names stay closed."""

from __future__ import annotations

import asyncio
import re
import struct
from contextlib import suppress
from pathlib import Path

import msgspec

from weave_kubernetes.api import ApiAway, ApiClient, ApiRefused, with_query
from weave_model.prefix import Prefix
from weave_npc.cluster.objects import Metadata, ObjectCodec, hosts
from weave_policy.facts import PodKey

# The agent has the DNS policy `Default`, too.
_OF_NODE = Path("/etc/resolv.conf")
_SOCKETS = Path("/proc/net/udp")
_LINK_LOCAL = Prefix.parse("169.254.0.0/16")
# The caller waits five seconds.
_LIST_S = 2.0


class _Config(msgspec.Struct):
    nameservers: list[str] | None = None


class _Spec(msgspec.Struct, rename="camel"):
    dns_policy: str = ""
    dns_config: _Config | None = None


class _Pod(msgspec.Struct):
    metadata: Metadata
    spec: _Spec = msgspec.field(default_factory=_Spec)


async def own_resolvers(api: ApiClient, pod: PodKey) -> list[Prefix]:
    """Those of a pod that does without the cluster's DNS. Empty: it uses that, or is unknown."""
    query = {"fieldSelector": f"metadata.name={pod.name}"}
    path = with_query(f"/api/v1/namespaces/{pod.namespace}/pods", query)
    with suppress(OSError, ApiAway, ApiRefused):
        async with asyncio.timeout(_LIST_S):
            specs, _ = await api.pages(path, ObjectCodec(_Pod, lambda raw: raw.spec).page)
        return [each for spec in specs for each in _configured(spec)]
    return []


def caches() -> list[Prefix]:
    """The link-local addresses at which a program of this node takes DNS queries."""
    with suppress(OSError):
        bound = re.findall(r"(?m)^ *\d+: ([0-9A-F]{8}):0035 ", _SOCKETS.read_text())
        found = (Prefix.from_bytes(struct.pack("=I", int(each, 16)), 32) for each in bound)
        return sorted(set(filter(_LINK_LOCAL.contains, found)))
    return []


def _configured(spec: _Spec) -> list[Prefix]:
    listed = list((spec.dns_config and spec.dns_config.nameservers) or ())
    if spec.dns_policy == "Default":
        listed[:0] = re.findall(r"(?m)^nameserver\s+(\S+)", _OF_NODE.read_text())
    return list(hosts(listed)) if spec.dns_policy in ("None", "Default") else []
