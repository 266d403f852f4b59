"""Reads policies from files. A mistake is an error with the document and the field.

Objects of the API server are read differently: there, a part that cannot be read fails closed.
"""

from __future__ import annotations

import difflib
import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import lru_cache
from types import MappingProxyType
from typing import Any, NamedTuple

import msgspec

from weave_model.errors import Invalid
from weave_policy import cluster_policy, network_policy
from weave_policy.cluster_policy import parse_cluster_policy
from weave_policy.facts import Labels, Pod
from weave_policy.files.schemas import BelowError, ClusterNetworkPolicy, NetworkPolicy, Path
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
_GROUPS = tuple(versions[0].partition("/")[0] for versions in _API_VERSIONS.values())
_STAGED = f"the annotation {ANNOTATION} is left out: the result shows the policy as enforced"


class Mistake(Invalid):
    """`path` leads to the wrong object or field, and `below` from there to the wrong value."""

    def __init__(self, path: Path, text: str, below: Path = ()) -> None:
        super().__init__(f"{_dotted(path)}: {text}" if path else text)
        self.path = (*path, *below)


class Found(NamedTuple):
    """An object of a document. An item of a typed list has got its kind."""

    path: Path
    raw: Mapping[str, Any]
    is_policy: bool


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
    for place, raw, is_policy in _objects(documents):
        if not is_policy:
            others.append(f"{place}: {raw['kind']}")
            if raw["kind"] == "Namespace" and isinstance(raw.get("metadata"), dict):
                name, labels = str(raw["metadata"].get("name")), raw["metadata"].get("labels")
                listed = labels.items() if isinstance(labels, dict) else ()
                namespaces[name] = {key: str(value) for key, value in listed} | {_OWN_NAME: name}
            elif pod := planned_pod(raw, namespace):
                pods.append(pod)
            continue
        parsed = parse_policy(without_nulls(raw), namespace)
        if ANNOTATION in (raw["metadata"].get("annotations") or ()):
            parsed = parsed._replace(problems=(*parsed.problems, _STAGED))
        if parsed.policy.ref in policies:
            note = f"it is given more than once, and {place} counts"
            parsed = parsed._replace(problems=(*parsed.problems, note))
        policies[parsed.policy.ref] = parsed
    if not policies:
        raise Invalid(f"no policy was found; {'; '.join(others[:5]) or 'there is no document'}")
    return Manifests(list(policies.values()), others, namespaces, pods)


def objects_in(raw: object, path: Path = ()) -> Iterator[Found]:
    """Yields the objects of a document; a list has several. Raises Mistake."""
    if not isinstance(raw, dict):
        text = f"an object with kind and metadata is needed, and {raw!r:.60} has no kind"
        raise Mistake(path, text)
    kind, items = raw.get("kind"), raw.get("items")
    if not isinstance(kind, str) or not kind:
        raise Mistake((*path, "kind"), "the object has no kind, or that is not text")
    if isinstance(items, dict) and kind.endswith("List"):
        raise Mistake((*path, "items"), "a list is needed; each item begins with a dash")
    if isinstance(items, list) and kind not in _API_VERSIONS:
        # The API server's own lists name the kind only once.
        common = {"apiVersion": raw.get("apiVersion"), "kind": kind.removesuffix("List")}
        for at, each in enumerate(items):
            item = common | each if isinstance(each, dict) and "kind" not in each else each
            yield from objects_in(item, (*path, "items", at))
    else:
        if is_policy := _is_policy(path, raw):
            _check(path, without_nulls(raw))
        yield Found(path, raw, is_policy)


def parse_policy(raw: Mapping[str, Any], namespace: str) -> Parsed:
    """Reads a policy without nulls as npc does. `namespace` is for one that names none."""
    if raw["kind"] == network_policy.KIND:
        metadata = {"namespace": namespace} | {k: v for k, v in raw["metadata"].items() if v}
        parsed = parse_network_policy({**raw, "metadata": metadata})
    else:
        parsed = parse_cluster_policy(raw)
    is_large = len(json.dumps(raw.get("spec"), separators=(",", ":"))) > POLICY_BYTES
    return refused(parsed.policy, TOO_LARGE) if is_large else parsed


def without_nulls(raw: Any, field: str = "") -> Any:
    """kubectl drops an empty field or label. An empty entry of a list has the zero value."""
    if isinstance(raw, list):
        zero: object = "" if field == "values" else {}
        return [zero if each is None else without_nulls(each) for each in raw]
    if not isinstance(raw, dict):
        return raw
    return {key: without_nulls(value, key) for key, value in raw.items() if value is not None}


def _objects(documents: Iterable[Document]) -> Iterator[tuple[str, Mapping[str, Any], bool]]:
    for place, text in documents:
        try:
            for path, raw, is_policy in objects_in(json.loads(text)):
                yield f"{place}: {_dotted(path)}" if path else place, raw, is_policy
        except Mistake as error:
            raise Invalid(f"{place}: {error}") from error
        except ValueError as error:
            raise Invalid(f"{place}: no JSON: {error}") from error
        except RecursionError as error:
            raise Invalid(f"{place}: the object has too many levels") from error


def _is_policy(path: Path, raw: Mapping[str, Any]) -> bool:
    """Objects of other kinds may be in the same file. A misspelled policy must not, because
    it would have no effect."""
    kind, group = raw["kind"], str(raw.get("apiVersion")).rpartition("/")[0]
    spec = raw.get("spec")
    has_form = isinstance(spec, dict) and ("podSelector" in spec or "policyTypes" in spec)
    # Other projects have kinds of the same or a similar name.
    if "." in group and not _similar(group[:100], _GROUPS, 0.85):
        return kind in _API_VERSIONS and has_form
    if kind in _API_VERSIONS:
        return True
    if kind in ("AdminNetworkPolicy", "BaselineAdminNetworkPolicy"):
        text = f"{kind} is not enforced; write it as a {cluster_policy.KIND}"
        raise Mistake((*path, "kind"), text)
    similar = [*_similar(kind[:100].lower(), tuple(_API_VERSIONS), 0.6)]
    similar += [network_policy.KIND] * has_form
    similar += [cluster_policy.KIND] * (group == cluster_policy.GROUP)
    if similar:
        raise Mistake((*path, "kind"), f"{kind!r:.80} is not known here; is {similar[0]} meant?")
    return False


@lru_cache(64)
def _similar(word: str, known: tuple[str, ...], cutoff: float) -> tuple[str, ...]:
    spellings = {each.lower(): each for each in known}
    return tuple(spellings[e] for e in difflib.get_close_matches(word, spellings, 1, cutoff))


def _check(path: Path, raw: Mapping[str, Any]) -> None:
    kind, version = raw["kind"], raw.get("apiVersion")
    if version not in _API_VERSIONS[kind]:
        text = f"{version!r:.80} is not known; a {kind} has {' or '.join(_API_VERSIONS[kind])}"
        raise Mistake((*path, "apiVersion"), text)
    try:
        msgspec.convert(raw, NetworkPolicy if kind == network_policy.KIND else ClusterNetworkPolicy)
    except msgspec.ValidationError as error:
        # msgspec has the path only in its message.
        text, _, at = str(error).partition(" - at `$.")
        steps = (int(each) if each.isdecimal() else each for each in re.findall(r"\w+", at))
        below: Path = tuple(re.findall(r"unknown field `(.*)`", text))
        if isinstance(error.__cause__, BelowError):
            below = error.__cause__.path
        raise Mistake((*path, *steps), text, below) from error


def _dotted(path: Path) -> str:
    return "".join(f"[{e}]" if isinstance(e, int) else f".{e}" for e in path).removeprefix(".")
