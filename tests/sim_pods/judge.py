"""Compares what each kernel has with what is true. A fact is a pod with a role, or with an address.

1. A fact that a node has seen withdrawn does not return, unless it has become true again.
2. With `api` and `auto`, what the API server has withdrawn counts for at most LIMIT_S.
3. Between healthy nodes, a true fact arrives soon and stays, and a withdrawn one goes soon.
"""

from collections import Counter, defaultdict

from weave_npc.core.pods.other_pods import PodSource

LIMIT_S = 120
SOON_S = 20
# After a fault. Restarts of npc alone and changes of the source are no faults.
HEALING_S = 70


class Judge:
    def __init__(self, cluster):
        self._cluster = cluster
        # Each fact that is true with its beginning, and the others with their ends.
        self._true, self._ended = {}, {}
        self._times_true = Counter()
        self._node_of = {}
        # When the API server has withdrawn a fact.
        self._withdrawn = {}
        # By node.
        self._in_force = defaultdict(set)
        self._roles = defaultdict(dict)
        self._times_gone = defaultdict(Counter)
        self._pods = {}
        # How many states it has seen, and the longest time of rule 2.
        self.compared = self.longest_s = 0
        self.healthy_at = defaultdict(int)
        self._following_since = defaultdict(int)
        self._ready_since = defaultdict(int)

    def note(self, life):
        """A pod has changed."""
        uid, now = life.pod.uid, self._cluster.now
        self._node_of[uid] = life.pod.node
        facts = {(uid, life.pod.labels["role"]), (uid, life.address)} - {(uid, None)}
        before = {fact for fact in self._true if fact[0] == uid}
        facts = facts if life.has_object else set()
        for fact in before - facts:
            del self._true[fact]
            self._ended[fact] = now
        for fact in facts - before:
            self._true[fact] = now
            self._times_true[fact] += 1
            self._withdrawn.pop(fact, None)
        for fact in self._ended.keys() - self._true.keys():
            is_known = isinstance(fact[1], str) or not life.has_object
            if fact[0] == uid and (is_known or life.pod.addresses == (life.address,)):
                self._withdrawn.setdefault(fact, now)

    def look(self, agent):
        """The kernel of a node gets the pods of its enforcement."""
        pods = list(agent.enforcement.world.pods.values())
        if self._pods.get(agent.name) == pods:
            return
        self._pods[agent.name] = pods
        self.compared += 1
        facts, roles = set(), self._roles[agent.name]
        # A local pod without an object is no peer, but its labels select its own policies.
        for pod in (*pods, *agent.enforcement.local_pods().values()):
            if pod.addresses:
                uid, role = pod.labels["id"], pod.labels["role"]
                if roles.setdefault(uid, role) != role:
                    self._went(agent, (uid, roles[uid]))
                    self._came(agent, (uid, role))
                    roles[uid] = role
        for pod in pods:
            uid = pod.labels["id"]
            facts.update((uid, each) for a in pod.addresses for each in (a, pod.labels["role"]))
        before, self._in_force[agent.name] = self._in_force[agent.name], facts
        for fact in before - facts:
            if not isinstance(fact[1], str):
                self._went(agent, fact)
            is_cut = self._is_due(fact) and self._are_healthy(agent, fact)
            assert not is_cut, f"{agent.name} has cut {fact}"
        for fact in facts - before:
            if not isinstance(fact[1], str):
                self._came(agent, fact)

    def check(self, agent):
        """The rules about time."""
        now, name = self._cluster.now, agent.name
        if not agent.is_ready:
            self._ready_since[name] = now
        is_idle = not agent.is_ready and not any(agent.stored_interfaces.values())
        if agent.directory is None or agent.has("no_api") or is_idle:
            self._following_since[name] = now
        if agent.source is PodSource.MESH:
            self._following_since[name] = now
        for fact in self._in_force[name] ^ self._true.keys():
            if fact in self._withdrawn:
                since = max(self._withdrawn[fact], self._following_since[name])
                self.longest_s = max(self.longest_s, now - since)
                assert now - since <= LIMIT_S, f"{name} still has {fact} after {now - since} s"
            if not self._are_healthy(agent, fact) or not self._are_ready(name, fact):
                continue
            if fact in self._true:
                assert not self._is_due(fact), f"{name} lacks {fact}"
            else:
                assert now - self._ended.get(fact, 0) <= SOON_S, f"{name} has the ended {fact}"

    def _is_due(self, fact):
        """Whether a pod has had its role and its address for long enough."""
        of_pod = [since for each, since in self._true.items() if each[0] == fact[0]]
        return fact in self._true and len(of_pod) == 2 and self._cluster.now - max(of_pod) > SOON_S

    def _are_healthy(self, agent, fact):
        nodes = agent.name, self._node_of[fact[0]]
        return all(self._cluster.now > self.healthy_at[each] + HEALING_S for each in nodes)

    def _are_ready(self, name, fact):
        nodes = name, self._node_of[fact[0]]
        return all(self._cluster.now > self._ready_since[each] + SOON_S for each in nodes)

    def _went(self, agent, fact):
        if fact not in self._true:
            self._times_gone[agent.name][fact] += 1

    def _came(self, agent, fact):
        if fact not in self._true:
            is_replay = self._times_gone[agent.name][fact] < self._times_true[fact]
            assert is_replay, f"{fact} has returned on {agent.name}"
