"""Four agents under churn and faults, second by second. Other Nodes exist only as objects."""

import itertools
import random

from tests.sim_pods.agent import HANG_S, STALE_S, Agent
from tests.sim_pods.api import Api
from tests.sim_pods.judge import Judge
from tests.sim_pods.kubelet import Kubelets
from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_model.ring import OwnedBlock, RingView
from weave_npc.core.pods.other_pods import PodSource
from weave_npc.core.pods.watches import LARGE, MOST_WATCHED
from weave_policy.facts import Node

AGENTS = 4
# Faults begin only in the first part.
FAULTS_S, END_S = 360, 660
# Kubernetes calls a kubelet silent after this time.
SILENT_S = 50
LASTS_S = 3, 8, 20, 40, 100, 200
SOURCES = [PodSource.AUTO] * 4 + [PodSource.API, PodSource.MESH]
FAULTS = (
    *("npc restart", "npc restart", "npc down", "agent restart", "gossip down", "partition"),
    *("no API", "hanging API", "silent kubelet", "lagging cache", "lists again"),
    *("other source", "other size", "nodes without agents"),
)


class Cluster:
    def __init__(self, seed):
        self.rng, self.now, self.history = random.Random(seed), 1, []
        self.api, self.judge = Api(), Judge(self)
        self.agents = [
            Agent(self, f"n{n}", PeerName(bytes([2, 0, 0, 0, 0, n])), self.rng.choice(SOURCES))
            for n in range(1, AGENTS + 1)
        ]
        self.by_name = {agent.name: agent for agent in self.agents}
        self.blocks = {name: Prefix.parse(f"10.32.{name[1:]}.0/24") for name in self.by_name}
        owned = tuple(OwnedBlock(self.blocks[agent.name], agent.peer) for agent in self.agents)
        self.ring = RingView(Prefix.parse("10.32.0.0/12"), owned)
        self.kubelets = Kubelets(self)
        # By pair of nodes: when their link returns.
        self._cuts = {}
        self._kubelet_heard = {}
        self._cache_until = 0
        for agent in self.agents:
            self.api.put_node(Node(agent.name, peer=str(agent.peer)))
            self.note(f"{agent.name} has the source {agent.source.value}")
        if self.rng.random() < 0.8:
            self._change_size()

    def note(self, text):
        self.history.append(f"{self.now:4} {text}")

    def run(self):
        rng = self.rng
        faults, rate = rng.sample(FAULTS, rng.randint(3, 8)), rng.choice((0.02, 0.05, 0.1))
        churn = rng.choice((0.05, 0.2, 0.5))
        while self.now < END_S:
            if self.now < FAULTS_S and rng.random() < rate:
                self._disturb(rng.choice(faults), rng.choice(self.agents), rng.choice(LASTS_S))
            if rng.random() < (churn if self.now > 20 else 1):
                self.kubelets.act()
            self.step()

    def run_with(self, fault):
        """A large cluster with default values, many changes, and one long fault."""
        for agent in self.agents:
            agent.source = PodSource.AUTO
        if len(self.api.nodes) <= LARGE:
            self._change_size()
        while self.now < 160:
            if self.now == 40:
                self._disturb(fault, self.agents[0], 140)
            self.kubelets.act()
            self.step()

    def step(self):
        if self.now >= self._cache_until:
            self.api.cached = None
        self.kubelets.step()
        self._gossip()
        for agent in self.agents:
            if not agent.has("no_kubelet"):
                self._kubelet_heard[agent.name] = self.now
            is_silent = self.now - self._kubelet_heard.get(agent.name, 0) >= SILENT_S
            self.api.change_node(agent.name, is_kubelet_silent=is_silent)
            agent.step()
            self.judge.check(agent)
        self.now += 1

    def _gossip(self):
        running = [agent for agent in self.agents if not agent.has("gossip_down")]
        for one, other in itertools.permutations(running, 2):
            if self.now < self._cuts.get(frozenset((one.name, other.name)), 0):
                continue
            one.met[other.peer] = self.now
            if one.documents != other.documents and self.rng.random() < 0.6:
                for key, document in other.documents.items():
                    if key not in one.documents or document[0] > one.documents[key][0]:
                        one.documents[key] = document
        for agent in running if self.now % 5 == 0 else ():
            agent.saved_documents = dict(agent.documents)

    def _disturb(self, fault, agent, lasts_s):  # noqa: C901 - one case for each fault
        rng, until = self.rng, self.now + lasts_s
        self.note(f"{fault}: {agent.name}, until {until}")
        harmed = [agent]
        match fault:
            case "npc restart" | "other source":
                agent.npc_down, harmed = max(agent.npc_down, self.now + rng.randint(1, 4)), []
                if fault == "other source":
                    agent.directory, agent.source = None, rng.choice(SOURCES)
                    self.note(f"{agent.name} has the source {agent.source.value}")
            case "npc down":
                agent.npc_down = until
            case "agent restart" | "gossip down":
                agent.gossip_down = until
                agent.restart_gossip(loses_all=rng.random() < 0.2)
                if fault != "gossip down":
                    agent.npc_down, agent.directory = until - rng.randint(0, 2), None
            case "partition":
                harmed = rng.sample(self.agents, rng.choice((1, 1, 2)))
                self.note(f"it cuts off {', '.join(each.name for each in harmed)}")
                for one, other in itertools.product(harmed, self.agents):
                    if other not in harmed:
                        self._cuts[frozenset((one.name, other.name))] = until
            case "no API" | "hanging API" | "silent kubelet":
                if fault == "silent kubelet":
                    agent.no_kubelet = until
                if fault != "silent kubelet" or rng.random() < 0.7:
                    agent.no_api = until
                    agent.notices_in = HANG_S if fault == "hanging API" else STALE_S
            case "lagging cache":
                self.api.cached, self._cache_until = self.api.cached or self.api.version, until
                harmed = []
            case "lists again":
                for watch in agent.watches.values() if agent.directory else ():
                    watch.must_list = True
                harmed = []
            case "other size":
                self._change_size()
                harmed = []
            case "nodes without agents":
                self._toggle_nodes(rng.choice((3, MOST_WATCHED + 1)))
                harmed = []
        for each in harmed:
            self.judge.healthy_at[each.name] = max(self.judge.healthy_at[each.name], until)

    def _change_size(self):
        is_large = len(self.api.nodes) > LARGE
        self.note("the cluster shrinks" if is_large else "the cluster grows")
        for number in range(LARGE + 1 - AGENTS):
            if is_large:
                self.api.remove_node(f"more-{number}")
            else:
                self.api.put_node(Node(f"more-{number}", is_kubelet_unready=True))

    def _toggle_nodes(self, count):
        is_unready = any(
            not each.is_kubelet_unready for each in list(self.api.nodes.values())[AGENTS:]
        )
        for number, name in enumerate(list(self.api.nodes)[AGENTS:]):
            self.api.change_node(name, is_kubelet_unready=is_unready or number >= count)
