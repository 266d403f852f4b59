"""The nodes of a lab in the place of the agents that `kubectl weave` asks."""

import subprocess
import sys
from types import SimpleNamespace

from weave_cli.carrier.channel import Stream

_POD = {"metadata": {}, "status": {"phase": "Running", "conditions": []}}


class LabAgents:
    def __init__(self, lab):
        self._lab = lab
        self.nodes = [node.name for node in lab.nodes()]
        self.pods = dict.fromkeys(self.nodes, _POD)
        self.namespace, self.node_objects = "kube-system", {}
        self.kubectl = SimpleNamespace(objects=lambda *_, **__: [])
        self.daemonset = {"kind": "DaemonSet", "spec": {"template": {"spec": {"containers": []}}}}

    def pod(self, node):
        return self.pods[node]

    def candidates(self):
        """The nodes of a lab do not answer through the mesh."""
        return []

    def ask(self, node, question, limit_s=None):
        command = [*self._lab.node(node).enter(), sys.executable, "-m", "weave_cli.answering"]
        with (
            subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process,
            Stream(process.stdout, process.stdin).node() as services,
        ):
            return question(services)

    def each(self, work, keys):
        return ((key, work(key)) for key in keys)
