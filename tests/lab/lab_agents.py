"""The nodes of a lab in the place of the agents that `kubectl weave` asks."""

from types import SimpleNamespace

from weave_cli.sources.kubectl import Done

_POD = {"metadata": {}, "status": {"phase": "Running", "conditions": []}}


class LabAgents:
    def __init__(self, lab):
        self._lab = lab
        self.nodes = [node.name for node in lab.nodes()]
        self.pods = dict.fromkeys(self.nodes, _POD)
        self.namespace, self.node_objects = "kube-system", {}
        self.kubectl = SimpleNamespace(objects=lambda *_, **__: [])
        self.daemonset = {"kind": "DaemonSet", "spec": {"template": {"spec": {"containers": []}}}}

    def answer(self, node, *words, stdin=""):
        done = self._lab.node(node).exec(["weave", *words])
        return Done(done.returncode, done.stdout, done.stderr)

    def each(self, work, keys):
        return ((key, work(key)) for key in keys)
