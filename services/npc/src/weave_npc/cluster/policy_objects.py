"""Reads the objects of policies. A spec stays packed until its size is known to be allowed."""

from __future__ import annotations

import zlib
from collections.abc import Callable
from dataclasses import replace
from typing import Any, NamedTuple

import msgspec

from weave_npc.cluster.objects import FoundPolicy, ObjectCodec, PolicyObject
from weave_policy import cluster_policy, network_policy
from weave_policy.limits import Weight
from weave_policy.policy import ANNOTATION, Parsed, PolicyRef, refused

_PARSERS: dict[str, Callable[[dict[str, Any]], Parsed]] = {
    network_policy.KIND: network_policy.parse_network_policy,
    cluster_policy.KIND: cluster_policy.parse_cluster_policy,
}
# A refused policy with a longer podSelector isolates all pods of its namespace.
_SELECTOR_BYTES = 16 << 10
_NOTHING = msgspec.Raw(b"null")


class _Annotations(msgspec.Struct):
    stage: str = msgspec.field(name=ANNOTATION, default="")


class _Metadata(msgspec.Struct, rename="camel"):
    name: str
    namespace: str = ""
    uid: str = ""
    generation: int = 0
    resource_version: str = ""
    creation_timestamp: str | None = None
    annotations: _Annotations | None = None


class _Policy(msgspec.Struct):
    metadata: _Metadata
    spec: msgspec.Raw = _NOTHING


class _Head(msgspec.Struct, rename="camel"):
    """What a NetworkPolicy isolates."""

    pod_selector: msgspec.Raw = _NOTHING
    policy_types: Any = None
    egress: msgspec.Raw = _NOTHING


class PackedPolicy(NamedTuple):
    """A policy as the API server has sent it. `stage` is the annotation that asks for reports."""

    about: PolicyObject
    weight: Weight
    stage: str
    spec: bytes

    def unpack(self, refusal: str = "") -> FoundPolicy:
        """Reads the policy. With a reason for a refusal, it returns the closed form."""
        ref, text = self.about.ref, zlib.decompress(self.spec)
        is_cut = refusal and ref.kind == network_policy.KIND
        spec = _without_rules(text) if is_cut else msgspec.json.decode(text)
        metadata = {"namespace": ref.namespace, "name": ref.name}
        policy, problems = _PARSERS[ref.kind]({"metadata": metadata, "spec": spec})
        policy = replace(policy, age=self.weight.age)
        parsed = refused(policy, refusal) if refusal else Parsed(policy, problems)
        return FoundPolicy(parsed, self.about, self.stage)


def network_policies() -> ObjectCodec[Any, PackedPolicy]:
    """Reads NetworkPolicies."""
    return ObjectCodec(_Policy, lambda raw: _packed(raw, network_policy.KIND))


def cluster_policies(api_version: str = "") -> ObjectCodec[Any, PackedPolicy]:
    """Reads ClusterNetworkPolicies."""
    return ObjectCodec(_Policy, lambda raw: _packed(raw, cluster_policy.KIND, api_version))


def _packed(raw: _Policy, kind: str, api_version: str = "") -> PackedPolicy:
    metadata = raw.metadata
    ref = PolicyRef(kind, metadata.namespace, metadata.name)
    age = metadata.creation_timestamp or "", int(metadata.resource_version or 0)
    return PackedPolicy(
        PolicyObject(ref, metadata.uid, metadata.generation, api_version),
        Weight.of(ref, len(raw.spec), age),
        metadata.annotations.stage if metadata.annotations else "",
        zlib.compress(raw.spec, 1),
    )


def _without_rules(text: bytes) -> dict[str, Any]:
    head = msgspec.json.decode(text, type=_Head | None) or _Head()
    is_short = len(head.pod_selector) <= _SELECTOR_BYTES
    return {
        "podSelector": msgspec.json.decode(head.pod_selector) if is_short else {},
        "policyTypes": head.policy_types,
        "egress": [] if bytes(head.egress) in (b"null", b"[]") else [{}],
    }
