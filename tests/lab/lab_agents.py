"""The nodes of a lab in the place of the agents that `kubectl weave` asks."""

import contextlib
import subprocess
import sys
from types import SimpleNamespace

from tests.waiting import wait_until
from weave_cli.carrier.channel import Stream

_POD = {"metadata": {}, "status": {"phase": "Running", "conditions": []}}


@contextlib.contextmanager
def diagnosing(lab):
    """Runs the service Diagnosis on each node, as a plain host does."""
    with contextlib.ExitStack() as stack:
        for node in lab.nodes():
            command = sys.executable, "-m", "weave_cli.http", "--status-http-addr=127.0.0.1:6799"
            process = subprocess.Popen([*node.enter(), *command], env=node.environment())
            stack.callback(stack.enter_context(process).terminate)
        sockets = [node.layout.run_dir / "diagnosis" / "api.sock" for node in lab.nodes()]
        wait_until(lambda: all(each.exists() for each in sockets))
        yield


class LabAgents:
    def __init__(self, lab):
        self._lab, self.asked = lab, []
        self.nodes = [node.name for node in lab.nodes()]
        self.pods = dict.fromkeys(self.nodes, _POD)
        self.namespace, self.node_objects = "kube-system", {}
        self.kubectl = SimpleNamespace(objects=lambda *_, **__: [])
        self.daemonset = {"kind": "DaemonSet", "spec": {"template": {"spec": {"containers": []}}}}

    def pod(self, node):
        return self.pods[node]

    def candidates(self, *_):
        return self.nodes

    def ask(self, node, question, limit_s=None):
        self.asked.append(node)
        command = [*self._lab.node(node).enter(), sys.executable, "-m", "weave_cli.answering"]
        with (
            subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process,
            Stream(process.stdout, process.stdin).node() as services,
        ):
            return question(services)

    def each(self, work, keys):
        return ((key, work(key)) for key in keys)
