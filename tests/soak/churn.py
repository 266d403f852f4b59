"""Rounds of random changes and faults in a lab. Each round ends with the same number of pods."""

import itertools
import random
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, nullcontext

from tests.lab.addresses.test_reinstalled import power_off
from tests.lab.encryption import encrypted_lab
from tests.lab.fast_path.test_fast_path import ON
from tests.lab.faults.scene import launch_npc
from tests.lab.kubernetes import FROM_WEB, PODS, POLICIES, Cluster, pod_object
from tests.soak import encryption, gauges, outbound
from tests.soak.judge import Labels, Permissions
from tests.soak.traffic import Traffic
from tests.waiting import wait_until
from weave_kubernetes.testing import api_server
from weave_lab import Lab, LabError, LabSpec
from weave_lab.command import SLOWNESS

SERVICES = "gossip", "ipam", "router", "cni-shim", "npc"
# The traffic grows with the square of the pods, and an emulated machine has one slow processor.
PODS_OF_NODE = 5 if SLOWNESS == 1 else 2
TEAMS = 2
PATIENCE_S = 240 * SLOWNESS
VARIABLES = ON | {
    **outbound.VARIABLES,
    "EXPECT_NPC": "true",
    # Small, so that addresses are used again, and blocks move between nodes.
    "IPALLOC_RANGE": "10.32.0.0/24,fd00:32::/120",
    "WEAVE_POD_SOURCE": "api",
    "WEAVE_PASSWORD": "the secret of a soak run, and of nothing else",
    "WEAVE_ENCRYPTION": "off",
}


@contextmanager
def churning(name, seed, variables, *, encrypted_by=None):
    variables = VARIABLES | (encryption.variables(encrypted_by) if encrypted_by else {}) | variables
    with (
        Lab.create(LabSpec(name, 3, environment=variables, host="kubernetes")) as lab,
        encryption.encrypting(lab) if encrypted_by else nullcontext() as encrypting,
        _started(lab),
        outbound.with_sites(Cluster(lab)) as leaving,
        ThreadPoolExecutor() as pool,
    ):
        churn = Churn(Cluster(lab), random.Random(seed), pool, leaving, encrypting)
        try:
            churn.cluster.put_policy("only-web", FROM_WEB)
            churn.fill()
            churn.settle()
            yield churn
        finally:
            for each in churn.senders:
                each.stop()


@contextmanager
def _started(lab):
    launch_npc(lab)
    encrypted_lab.start(*lab.nodes())
    yield


class Churn:
    """No service of n1 is killed, because a restart hides a leak. n2 keeps its disk and kernel
    through all kills. n3 is also replaced by new machines."""

    def __init__(self, cluster, rng, pool, leaving, encrypting):
        self.cluster, self.nodes = cluster, cluster.lab.nodes()
        self.encryption = encrypting
        self.counts = Counter()
        self._rng, self._pool = rng, pool
        self._numbers = itertools.count()
        self._pods = {}
        self._policy = None
        self._permissions = Permissions()
        self.traffic = Traffic(self._permissions)
        self.leaving = leaving
        self.senders = {each: pool.submit(each.run) for each in (self.traffic, leaving)}

    def round(self, fault):
        """`fault`: one of the methods below that lasts for a `with` block."""
        if self.encryption:
            self.encryption.rotate(self._rng.choice(self.nodes))
        with fault():
            self._replace_policy()
            for name in self._rng.sample(sorted(self._pods), 3):
                self._delete(name)
            self.fill()
            self._relabel(self._rng.choice(sorted(self._pods)))
        began = time.monotonic()
        self.settle()
        longest = "longest wait for all datagrams after a round, in s"
        self.counts[longest] = max(self.counts[longest], round(time.monotonic() - began))
        self.counts["rounds"] += 1

    @contextmanager
    def kill(self):
        node = self._rng.choice(self.nodes[1:])
        names = self._rng.sample(SERVICES, self._rng.choice((1, 1, 1, 2, len(SERVICES))))
        before_s, down_s = self._rng.uniform(0, 1), self._rng.uniform(0, 2)

        def crash():
            time.sleep(before_s)
            for name in names:
                node.kill(name)
            time.sleep(down_s)
            for name in names:
                node.launch(name)

        crashing = self._pool.submit(crash)
        yield
        crashing.result()
        self.counts["killed services"] += len(names)

    @contextmanager
    def killed_sleeve(self):
        node = self._rng.choice(self.nodes[1:])
        self.encryption.kill_sleeve(node)
        time.sleep(self._rng.uniform(0, 2))
        self.encryption.start_sleeve(node)
        self.counts["killed sleeves"] += 1
        yield

    @contextmanager
    def cut(self):
        ends = [node.name for node in self._rng.sample(self.nodes, 2)]
        self.cluster.lab.cut(*ends)
        yield
        # The third node relays.
        self.settle()
        self.cluster.lab.heal(*ends)
        self.counts["cuts"] += 1

    @contextmanager
    def lost_gateway(self):
        node = self.cluster.lab.node(self._rng.choice(sorted(outbound.GATEWAYS)))
        outbound.change_gateway(node, "delete")
        yield
        self.settle()
        outbound.change_gateway(node, "add")
        self.counts["lost gateways"] += 1

    @contextmanager
    def new_machine(self):
        node = self.nodes[-1]
        # No pod sends after a power cut, and `power_off` removes the policies.
        for name, each in itertools.product(self._names_on(node), self.senders):
            each.remove(name)
        node.kill("npc")
        node.kill()
        if self.encryption:
            self.encryption.power_off(node)
        power_off(node)
        for name in self._names_on(node):
            node.exec(["ip", "netns", "delete", name])
            self._forget(name)
        node.exec(["sh", "-c", "rm -rf /var/lib/weave/*/* /run/weave/*/*; conntrack -F"])
        self.cluster.request("DELETE", f"/api/v1/nodes/{node.name}", {})
        new = api_server.node(node.name, node.address, uid=f"machine-{next(self._numbers)}")
        self.cluster.request("POST", "/api/v1/nodes", new)
        if self.encryption:
            self.encryption.start_sleeve(node)
        node.launch("npc")
        node.launch()
        node.wait_ready(PATIENCE_S)
        self.counts["replaced nodes"] += 1
        yield

    def fill(self):
        for node in self.nodes:
            for _ in range(PODS_OF_NODE - len(self._names_on(node))):
                self._add(node)

    def settle(self):
        """Waits until exactly the allowed datagrams arrive."""
        for node in self.nodes:
            node.wait_ready(PATIENCE_S)
        running = {each: each.last[0] + 1 for each in self.senders}

        def is_right(sender):
            assert not self.senders[sender].done(), self.senders[sender].exception()
            assert not sender.forbidden, f"forbidden: {sender.forbidden[:10]}"
            sweep, wrong = sender.last
            return sweep > running[sender] and not wrong

        wait_until(lambda: all(list(map(is_right, self.senders))), PATIENCE_S, state=self._wrong)
        if self.encryption:
            unsettled = self.encryption.unsettled
            wait_until(lambda: not unsettled(), PATIENCE_S, state=unsettled)
        self._permissions.settle()
        for node, name in itertools.product(self.nodes, SERVICES):
            assert node.service_process(name), f"{name} on {node.name} has ended by itself"

    def sample(self):
        n1, n2, _ = self.nodes
        processes = {name: n1.service_process(name) for name in SERVICES}
        if self.encryption and self.encryption.has_sleeve:
            processes["sleeve"] = self.encryption.sleeves[n1.name]
        parts = [(n1, gauges.of_process(name, each.pid)) for name, each in processes.items()]
        parts += [(node, gauges.of_node(node)) for node in (n1, n2)]
        return {f"{node.name} {key}": value for node, part in parts for key, value in part.items()}

    def _wrong(self):
        return [
            f"{source} {'misses' if self._permissions.must_pass(source, target) else 'reaches'}"
            f" {target} at {address}"
            for source, target, address in sorted(self.traffic.last[1])[:20]
        ] + sorted(self.leaving.last[1])[:20]

    def _names_on(self, node):
        return [name for name, pod in self._pods.items() if pod.node.name == node.name]

    def _add(self, node):
        name = f"{node.name}-{next(self._numbers)}"
        item = pod_object(node.name, name, "")
        item["metadata"]["labels"] = self._new_labels(name)
        self.cluster.request("POST", PODS, item)
        pod = self._retried(lambda: node.add_pod(name, f"uid-{name}"))
        for other in self._pods.values():
            twice = set(pod.addresses) & set(other.addresses)
            assert not twice, f"{name} and {other.name} both have {twice}"
        self._pods[name] = pod
        for each in self.senders:
            each.add(pod)
        status = {"podIPs": [{"ip": each} for each in pod.addresses]}
        self.cluster.request("PATCH", f"{PODS}/{name}", {"status": status})
        self.counts["pods"] += 1

    def _delete(self, name):
        for each in self.senders:
            each.remove(name)
        node = self.cluster.lab.node(self._pods[name].node.name)
        self._retried(lambda: node.delete_pod(name))
        self._forget(name)

    def _forget(self, name):
        del self._pods[name]
        self.cluster.request("DELETE", f"{PODS}/{name}", {})

    def _new_labels(self, name):
        labels = Labels(self._rng.choice(("web", "db", "other")), self._rng.randrange(TEAMS))
        self._permissions.label(name, labels)
        # As in a Deployment, one label never repeats.
        return {"app": labels.app, "team": str(labels.team), "hash": name}

    def _relabel(self, name):
        patch = {"metadata": {"labels": self._new_labels(name)}}
        self.cluster.request("PATCH", f"{PODS}/{name}", patch)

    def _replace_policy(self):
        team = self._rng.randrange(TEAMS)
        self._permissions.open_only(team)
        if self._policy:
            self.cluster.request("DELETE", f"{POLICIES}/{self._policy}", {})
        self._policy = f"team-{next(self._numbers)}"
        # Matches all pods, but makes each policy's selector a new one.
        unique = {"key": "hash", "operator": "NotIn", "values": [self._policy]}
        peers = {"matchLabels": {"team": str(team)}, "matchExpressions": [unique]}
        spec = {
            "podSelector": {"matchLabels": {"app": "db", "team": str(team)}},
            "ingress": [{"from": [{"podSelector": peers}]}],
        }
        self.cluster.submit_policy(self._policy, spec)

    def _retried(self, call):
        """As the kubelet does."""
        end = time.monotonic() + PATIENCE_S
        while True:
            try:
                return call()
            except LabError:
                if time.monotonic() > end:
                    raise
                self.counts["repeated CNI calls"] += 1
                time.sleep(1)
