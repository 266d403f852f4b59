"""Reads policies from files. A mistake is an error with the document and the field.

Objects of the API server are read differently: there, a part that cannot be read fails closed.
"""

from __future__ import annotations

import difflib
import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from types import MappingProxyType
from typing import Any, NamedTuple

import msgspec

from weave_model.errors import Invalid
from weave_policy import cluster_policy, network_policy
from weave_policy.cluster_policy import parse_cluster_policy
from weave_policy.facts import Labels, Pod
from weave_policy.files.schemas import ClusterNetworkPolicy, NetworkPolicy
from weave_policy.files.templates import planned_pod
from weave_policy.limits import POLICY_BYTES, TOO_LARGE
from weave_policy.network_policy import parse_network_policy
from weave_policy.policy import ANNOTATION, Parsed, refused

_API_VERSIONS = {
    network_policy.KIND: (network_policy.API_VERSION,),
    cluster_policy.KIND: cluster_policy.API_VERSIONS,
}
# The API server gives each namespace this label.
_OWN_NAME = "kubernetes.io/metadata.name"
_GROUPS = [versions[0].partition("/")[0] for versions in _API_VERSIONS.values()]


class Document(NamedTuple):
    """An object, and where it was found: `document 2`."""

    place: str
    text: bytes


class Manifests(NamedTuple):
    """The policies, and the objects of other kinds: `document 1: Deployment`."""

    policies: list[Parsed]
    others: list[str]
    # Those that the files create.
    namespaces: Mapping[str, Labels] = MappingProxyType({})
    # Those that their workloads would start.
    pods: Sequence[Pod] = ()


def read_manifests(documents: Iterable[Document], namespace: str) -> Manifests:
    """Reads objects as JSON; `namespace` is for those that name none. Raises Invalid."""
    policies: dict[object, Parsed] = {}
    others, namespaces, pods = [], {}, []
    for place, raw in _objects(documents):
        if not _is_policy(place, raw):
            others.append(f"{place}: {raw['kind']}")
            if raw["kind"] == "Namespace" and isinstance(raw.get("metadata"), dict):
                name, labels = str(raw["metadata"].get("name")), raw["metadata"].get("labels")
                listed = labels.items() if isinstance(labels, dict) else ()
                namespaces[name] = {key: str(value) for key, value in listed} | {_OWN_NAME: name}
            elif pod := planned_pod(raw, namespace):
                pods.append(pod)
            continue
        parsed = _policy(place, _without_nulls(raw), namespace)
        if parsed.policy.ref in policies:
            note = f"it is given more than once, and {place} counts"
            parsed = parsed._replace(problems=(*parsed.problems, note))
        policies[parsed.policy.ref] = parsed
    if not policies:
        raise Invalid(f"no policy was found; {'; '.join(others[:5]) or 'there is no document'}")
    return Manifests(list(policies.values()), others, namespaces, pods)


def _objects(documents: Iterable[Document]) -> Iterator[tuple[str, Mapping[str, Any]]]:
    """All objects; a List has several."""
    for place, text in documents:
        try:
            raw = json.loads(text)
        except (ValueError, RecursionError) as error:
            raise Invalid(f"{place}: no JSON: {error}") from error
        if not isinstance(raw, dict):
            raise Invalid(f"{place}: an object with kind and metadata is needed, not {raw!r:.60}")
        items = raw.get("items")
        if str(raw.get("kind")).endswith("List") and isinstance(items, list):
            # The API server's own lists name the kind only once.
            common = {"apiVersion": raw.get("apiVersion"), "kind": raw["kind"].removesuffix("List")}
            items = [common | i if isinstance(i, dict) and "kind" not in i else i for i in items]
            listed = (
                Document(f"{place}: items[{n}]", json.dumps(i).encode())
                for n, i in enumerate(items)
            )
            yield from _objects(listed)
        else:
            yield place, raw


def _is_policy(place: str, raw: Mapping[str, Any]) -> bool:
    """Objects of other kinds may be in the same file. A misspelled policy must not, because
    it would have no effect."""
    kind, group = raw.get("kind"), str(raw.get("apiVersion")).rpartition("/")[0]
    if not isinstance(kind, str) or not kind:
        raise Invalid(f"{place}: kind: the object has none, or it is not text")
    # Other projects have kinds of the same or a similar name.
    if "." in group and not difflib.get_close_matches(group, _GROUPS, cutoff=0.85):
        return False
    if kind in _API_VERSIONS:
        return True
    if kind in ("AdminNetworkPolicy", "BaselineAdminNetworkPolicy"):
        raise Invalid(f"{place}: kind: {kind} is not enforced; write it as a {cluster_policy.KIND}")
    if similar := difflib.get_close_matches(kind, _API_VERSIONS, n=1):
        raise Invalid(f"{place}: kind: {kind!r} is not known here; is {similar[0]} meant?")
    return False


def _without_nulls(raw: Any, field: str = "") -> Any:
    """kubectl drops an empty field or label. An empty entry of a list has the zero value."""
    if isinstance(raw, list):
        zero: object = "" if field == "values" else {}
        return [zero if each is None else _without_nulls(each) for each in raw]
    if not isinstance(raw, dict):
        return raw
    return {key: _without_nulls(value, key) for key, value in raw.items() if value is not None}


def _policy(place: str, raw: Mapping[str, Any], namespace: str) -> Parsed:
    kind = raw["kind"]
    if raw.get("apiVersion") not in _API_VERSIONS[kind]:
        raise Invalid(
            f"{place}: apiVersion: {raw.get('apiVersion')!r} is not known; "
            f"a {kind} has {' or '.join(_API_VERSIONS[kind])}"
        )
    is_namespaced = kind == network_policy.KIND
    try:
        msgspec.convert(raw, NetworkPolicy if is_namespaced else ClusterNetworkPolicy)
    except msgspec.ValidationError as error:
        text, _, path = str(error).partition(" - at `$.")
        raise Invalid(f"{place}: {path.rstrip('`') or 'object'}: {text}") from error
    if is_namespaced:
        metadata = {"namespace": namespace} | {k: v for k, v in raw["metadata"].items() if v}
        parsed = parse_network_policy({**raw, "metadata": metadata})
    else:
        parsed = parse_cluster_policy(raw)
    if len(msgspec.json.encode(raw.get("spec"))) > POLICY_BYTES:
        parsed = refused(parsed.policy, TOO_LARGE)
    if ANNOTATION not in (raw["metadata"].get("annotations") or {}):
        return parsed
    note = f"the annotation {ANNOTATION} is left out: the result shows the policy as enforced"
    return parsed._replace(problems=(*parsed.problems, note))
