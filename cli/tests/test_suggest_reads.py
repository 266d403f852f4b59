"""`policy suggest` reads the cluster with few calls of kubectl, and with few rights."""

import pytest

from weave_cli.cluster.agents import Agents
from weave_cli.cluster.facts import read_facts
from weave_cli.console.failure import Unusable

NAMESPACES = [f"team{number}" for number in range(100)]


class Kubectl:
    def __init__(self, *, lists_all):
        self.lists_all, self.asked = lists_all, []

    def objects(self, kind, namespace=""):
        if kind != "pods":
            return []
        self.asked.append(namespace)
        if not namespace and not self.lists_all:
            raise Unusable("forbidden")
        pod = {"spec": {"containers": []}, "status": {}}
        listed = [namespace] if namespace else [*NAMESPACES, "kube-system", "other"]
        return [pod | {"metadata": {"name": "web", "namespace": each}} for each in listed]

    def run(self, *_):
        raise Unusable("forbidden")


@pytest.mark.parametrize(("lists_all", "calls"), [(True, 1), (False, 102)])
def test_pods_of_many_namespaces_take_one_call_if_the_user_may_list_all(lists_all, calls):
    agents, remarks = Agents.__new__(Agents), []
    agents.kubectl, agents.parallel, agents.node_objects = Kubectl(lists_all=lists_all), 16, {}

    facts = read_facts(agents, set(NAMESPACES), remarks, declared=NAMESPACES)

    assert {each.namespace for each in facts.running} == {*NAMESPACES, "kube-system"}
    assert len(agents.kubectl.asked) == calls
    assert sum("forbidden" in each for each in remarks) == 3
