"""Reads fields of Kubernetes objects, and names the objects. No I/O."""

from __future__ import annotations

from collections.abc import Iterable

from weave_model.prefix import Prefix

# The router and cni-shim have no client of the API, and do not load its modules.
lazy from weave_kubernetes.answers import Object
lazy from weave_kubernetes.survey import prefixes


def pod_spec(item: Object) -> Object:
    """Of a pod or of a DaemonSet."""
    spec = item.get("spec") or {}
    return dict(spec.get("template", item).get("spec") or {})


def containers(item: Object) -> list[Object]:
    """Of a pod or of a DaemonSet."""
    return list(pod_spec(item).get("containers", ()))


def variables(item: Object) -> dict[str, str]:
    """The variables with a value of their own. The first container that has one counts."""
    given = [each for container in reversed(containers(item)) for each in container.get("env", ())]
    return {each["name"]: each["value"] for each in given if each.get("value")}


def addresses(node: Object, *types: str) -> tuple[Prefix, ...]:
    """Those of these types, such as InternalIP."""
    found = node.get("status", {}).get("addresses", ())
    return prefixes([each["address"] for each in found if each["type"] in types])


def annotated(items: Iterable[Object], key: str) -> list[str]:
    """Returns the values of the objects that have this annotation."""
    found = ((each["metadata"].get("annotations") or {}).get(key) for each in items)
    return list(filter(None, found))


def full_name(item: Object) -> str:
    """`shop/web`, or only the name of an object without a namespace."""
    return "/".join(filter(None, map(item["metadata"].get, ("namespace", "name"))))


def names(items: Iterable[Object], limit: int | None = None) -> str:
    """`shop/db, shop/web and 3 more`."""
    found = sorted(map(full_name, items))
    more = len(found) - len(found[:limit])
    return ", ".join(found[:limit]) + (f" and {more} more" if more else "")


def joined(ranges: Iterable[Prefix]) -> str:
    """The form of `migration.from` and of clusterCIDR."""
    return ",".join(map(str, ranges))
