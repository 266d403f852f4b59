"""Users who create, relabel and delete pods, and the kubelets that run them."""

import itertools
from dataclasses import dataclass, replace

from weave_model.attachment import AttachmentKey, ContainerId
from weave_model.prefix import Prefix
from weave_policy.facts import Pod, PodKey

# Few names and addresses, so that both are used again.
NAMES = [PodKey("shop", f"pod-{number}") for number in range(9)]
ADDRESSES = 5


@dataclass
class Life:
    """A pod as it really is."""

    pod: Pod
    address: Prefix | None = None
    interface: AttachmentKey | None = None
    has_object: bool = True
    is_ending: bool = False
    loses_sandbox: bool = False
    # The kubelet does nothing for it until then.
    waits_until: int = 0


class Kubelets:
    def __init__(self, cluster):
        self._cluster, self._rng, self._api = cluster, cluster.rng, cluster.api
        self._numbers = itertools.count(1)
        self.lives = []

    def act(self):
        """One action of a user."""
        rng, key = self._rng, self._rng.choice(NAMES)
        life = next((each for each in self.lives if each.pod.key == key and each.has_object), None)
        if life is None:
            uid, node = f"u{next(self._numbers)}", rng.choice(self._cluster.agents).name
            self.lives.append(life := Life(Pod(key, {"id": uid, "role": "0"}, node=node, uid=uid)))
            self._store(life, "is created")
            return
        match rng.choice(["relabel"] * 4 + ["end"] * 2 + ["force", "sandbox"]):
            case "relabel":
                for _ in range(rng.choice((1, 1, 2))):
                    role = rng.choice([each for each in "0123" if each != life.pod.labels["role"]])
                    life.pod = replace(life.pod, labels={"id": life.pod.uid, "role": role})
                    self._store(life, f"gets the role {role}")
            case "end":
                life.is_ending = True
            case "force":
                self._delete(life)
                life.is_ending, life.waits_until = True, self._cluster.now + rng.randint(0, 30)
            case "sandbox":
                life.loses_sandbox = True

    def step(self):
        for life in list(self.lives):
            if self._cluster.now >= life.waits_until:
                self._sync(life, self._cluster.by_name[life.pod.node])

    def _sync(self, life, agent):
        pause_s = 0
        if life.address and (life.is_ending or life.loses_sandbox):
            if agent.directory is None:
                return
            self._note(life, f"has its DEL at {life.address}")
            life.address, life.loses_sandbox = None, False
            self._cluster.judge.note(life)
            agent.directory.delete(life.interface)
            agent.changed()
            pause_s = self._rng.choice((0, 2, 5, 60))
        elif life.is_ending:
            if life.has_object and not agent.has("no_kubelet"):
                self._delete(life)
            if not life.has_object:
                self.lives.remove(life)
        elif life.address is None:
            self._start(life, agent)
            pause_s = self._rng.choice((1, 1, 3, 30))
        elif life.pod.addresses != (life.address,) and not agent.has("no_kubelet"):
            life.pod = replace(life.pod, addresses=(life.address,))
            self._store(life, f"has the status {life.address}")
        life.waits_until = self._cluster.now + pause_s

    def _start(self, life, agent):
        block, used = self._cluster.blocks[agent.name], {each.address for each in self.lives}
        own = (Prefix.host(block.family, block.address + 1 + n) for n in range(ADDRESSES))
        address = next((each for each in own if each not in used), None)
        key = AttachmentKey("weave", ContainerId(f"c{next(self._numbers)}"), "eth0")
        if address and agent.is_ready and agent.add(key, life.pod, (address,)):
            life.address, life.interface = address, key
            self._note(life, f"has its ADD at {address}")
            self._cluster.judge.note(life)
            agent.changed()

    def _store(self, life, text):
        self._api.put(life.pod)
        self._note(life, f"{text} at version {self._api.version - 1}")
        self._cluster.judge.note(life)

    def _delete(self, life):
        self._api.delete(life.pod.key)
        life.has_object = False
        self._note(life, f"is deleted at version {self._api.version - 1}")
        self._cluster.judge.note(life)

    def _note(self, life, text):
        self._cluster.note(f"{life.pod.key} ({life.pod.uid}) on {life.pod.node} {text}")
