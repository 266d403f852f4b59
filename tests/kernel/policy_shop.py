"""Three pods of one namespace on this node, with policies in the kernel."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from tests.kernel.namespaces import Netns
from weave_model.prefix import Prefix
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.kernel.table import PolicyTable
from weave_policy.cluster_policy import parse_cluster_policy
from weave_policy.facts import Namespace, Pod, PodKey
from weave_policy.network_policy import parse_network_policy
from weave_policy.policy import Parsed

DB, WEB, OTHER = "10.1.0.1", "10.1.0.2", "10.1.0.3"
DB6, WEB6, OTHER6 = "fd01::1", "fd01::2", "fd01::3"
PODS = {"db": (DB, DB6), "web": (WEB, WEB6), "other": (OTHER, OTHER6)}


class Shop:
    """The pods `db`, `web` and `other`. Their labels are the same words."""

    def __init__(self, table: PolicyTable) -> None:
        self._enforcement = Enforcement()
        self._table = table
        self._enforcement.put_namespace(Namespace("shop"))
        for name, addresses in PODS.items():
            key = PodKey("shop", name)
            prefixes = tuple(map(Prefix.parse, addresses))
            self._enforcement.put_pod(Pod(key, {"app": name}, prefixes, node="n1"))
            self._enforcement.admit(key, prefixes)
        table.carry_out(self._enforcement.take_change())

    def isolate(self, app: str, **rules: list[Any]) -> None:
        """Adds a NetworkPolicy for one pod, in the directions that have rules."""
        types = [direction.capitalize() for direction in rules]
        spec = {"podSelector": {"matchLabels": {"app": app}}, "policyTypes": types, **rules}
        raw = {"metadata": {"namespace": "shop", "name": app}, "spec": spec}
        self._put(parse_network_policy(raw))

    def forbid(self, app: str, peer: str) -> None:
        """Adds a ClusterNetworkPolicy that denies one pod access to another."""
        everywhere: dict[str, Any] = {"namespaceSelector": {}}
        selected = {"pods": {**everywhere, "podSelector": {"matchLabels": {"app": app}}}}
        far = {"pods": {**everywhere, "podSelector": {"matchLabels": {"app": peer}}}}
        rule = {"action": "Deny", "to": [far]}
        spec = {"tier": "Admin", "priority": 1, "subject": selected, "egress": [rule]}
        self._put(parse_cluster_policy({"metadata": {"name": app}, "spec": spec}))

    def _put(self, parsed: Parsed) -> None:
        assert not parsed.problems
        self._enforcement.put_policy(parsed.policy)
        self._table.carry_out(self._enforcement.take_change())


@contextmanager
def shop(space: Netns) -> Iterator[Shop]:
    """The pods, and a table of policies that is removed afterwards."""
    table = space.call(PolicyTable)
    table.ensure()
    try:
        yield Shop(table)
    finally:
        table.remove()
        table.close()


def peers(*apps: str) -> list[Any]:
    return [{"podSelector": {"matchLabels": {"app": app}}} for app in apps]
