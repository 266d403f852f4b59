"""Random operations on a random cluster, and what must hold whatever happens.

Some histories are left out. docs/recovery.md warns of them:

- A machine is removed that runs on without the mesh and without Coordination, or without ipam.
  Or it is only suspended.
- A peer is removed before all running peers have learned of each other, and Coordination has lost
  their registrations, or loses them before the takeover ends. Or before they have learned of an
  owner that is off. Earlier seeds never remove a peer before all others know each other.
- Coordination loses its records, and the peers have not written them again yet. Then a removed node
  starts with its old disk, or a new node starts that reaches no other.
- A copy of a machine starts where it does not reach the original, or the original is the only peer.
- Coordination loses its records while a node does not reach it, or before all running nodes have a
  ring. Or a node loses its connection to it before it has registered again.
- Coordination is restored to a time before a node's last record, and a running node lacks the
  newest documents of that one.
- All files of a node are deleted while it does not reach Coordination.
- The others need more than 1.5 s to notice a peer that comes back.
- After a crash, gossip delivers a document that is older than one it has delivered before.
- A machine goes back to a snapshot, or a cluster has neither Kubernetes nor Redis.
- All files of a node are deleted, and it reboots before ipam has seen the addresses in use. Or it
  starts where it reaches no peer that has its documents, and Coordination loses its records.
  Or ipam loses its store again before it has recovered, and no pod runs any more.
- Nodes are installed again while another one is off, and that one starts with its old disk.

Documents are never much later than messages here. The model covers that.

No node gets another range or another name here. Tests in `test_starts.py` and
`services/ipam/tests/test_state.py` do that.

What must hold is in `invariants`.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import accumulate

from tests.sim_ipam.broken import Broken
from tests.sim_ipam.callers import Callers
from tests.sim_ipam.faults import Faults
from tests.sim_ipam.invariants import Books
from tests.sim_ipam.journal import Journal
from tests.sim_ipam.mesh import COLLISION_S
from tests.sim_ipam.network import Links
from tests.sim_ipam.operators import Operators
from tests.sim_ipam.peer import Speed
from tests.sim_ipam.stage import Stage
from tests.sim_ipam.world import COPY, World, peer_name
from weave_ipam.core.steps.listening import SEARCH_S
from weave_ipam.core.values.options import Agreed, Consensus, InitMode, Observer, Seeded
from weave_ipam.core.values.results import Reclaimed
from weave_model.errors import Absent
from weave_model.prefix import Prefix
from weave_model.ring import Genesis

# The longest time until the whole cluster agrees again after the last fault.
CALM_S = 240.0
# The share of unconfirmed releases that are repeated between two operations.
RETRIED = 0.2
# From this seed on there are more kinds of operations. Earlier seeds keep theirs, so that they
# repeat the histories that found defects.
NEWER = 10_000_000
NEWEST = 80_000_000
# From this seed on, each seed makes some operations frequent and leaves out others. So rare faults
# meet more often (Groce et al., "Swarm Testing", ISSTA 2012).
SWARM = 90_000_000
# From this seed on, ipam watches Coordination and stores documents as the real service does.
FULL_SHELL = 91_000_000
# From this seed on, the machine with a copied disk has booted.
BOOTS = 97_000_000
# From this seed on, ipam tells its core when the clock is set, as the real service does.
SET_CLOCKS = 99_000_000
# From this seed on, the peers run on Nodes of Kubernetes.
NODES = 200_000_000
# From this seed on, peers also fall silent with a new block, and Coordination loses their holdings.
SILENT = 300_000_000
SWARM_FACTORS = (0.0, 1.0, 1.0, 3.0, 10.0)
# The share of clusters whose Coordination loses its records.
LOSES_RECORDS = 0.3
LACKS_RING = "waiting for the ring: this peer has lost its state"
SEARCHES = "waiting for contact with another peer"


class Chaos:
    """The run of one seed."""

    def __init__(self, seed: int, operations: int, journal: Journal | None = None) -> None:
        self.seed = seed
        self.operations = operations
        links = Links()
        speed = Speed()
        self.world = World(seed=seed, links=links, speed=speed, journal=journal)
        self.rng = self.world.rng
        self.books = Books(self.world)
        self.stage = Stage(
            self.world,
            self.books,
            is_newer=seed >= NEWER,
            is_newest=seed >= NEWEST,
            is_swarm=seed >= SWARM,
            knows_boots=seed >= BOOTS,
            is_current=seed >= SET_CLOCKS,
            are_records_losable=self.rng.random() < LOSES_RECORDS,
        )
        self.world.coordination.shows_returns = self.stage.is_newest
        self.world.coordination.has_full_watch = speed.replays = seed >= FULL_SHELL
        self.world.mesh.has_nodes = seed >= NODES
        self.callers = Callers(self.stage)
        self.faults = Faults(self.stage, self.callers)
        self.operators = Operators(self.stage, self.callers, self.faults)
        self._set_up(links, speed)

    @property
    def log(self) -> list[str]:
        """The operations with their times, one per line."""
        return self.stage.log

    @property
    def counts(self) -> dict[str, int]:
        """The number of operations by name and result."""
        return self.stage.counts

    def _set_up(self, links: Links, speed: Speed) -> None:
        rng = self.rng
        links.delay_s = rng.choice((0.0, 0.01, 0.2))
        links.loss = rng.choice((0.0, 0.05, 0.3))
        links.duplication = rng.choice((0.0, 0.2))
        # The others notice a peer that comes back before they complete a takeover.
        links.notice_s = rng.choice((0.1, 1.5))
        links.greets = self.stage.is_newer
        speed.commit_s = rng.choice((0.0, 0.001, 0.05))
        speed.coordination_s = rng.choice((0.0, 0.05))
        speed.start_s = rng.choice((0.0, 0.3))
        if self.stage.is_swarm:
            speed.peers_s = rng.choice((0.0, 0.0, 0.3, 2.0))
        universes = [f"10.32.0.0/{rng.randint(25, 28)}"]
        if rng.random() < 0.3:
            universes.append(f"fd00::/{rng.randint(120, 124)}")
        self.world.universes = tuple(Prefix.parse(text) for text in universes)
        self.world.quarantine_s = rng.choice((0.0, 5.0, 60.0))
        peers = rng.randint(1, 5)
        voters = rng.randint(1, peers)
        mode = rng.choice(("consensus", "seed", "agreed"))
        genesis = Genesis(tuple(peer_name(number + 1) for number in range(voters)))
        modes: dict[str, InitMode] = {
            "consensus": Consensus(voters),
            "seed": Seeded(genesis),
            "agreed": Agreed(),
        }
        self.stage.late = Observer() if mode == "consensus" else modes[mode]
        for number in range(1, peers + 1):
            self.stage.join(modes[mode] if number <= voters else self.stage.late)
        self.stage.note("setup", f"{mode} {voters}/{peers} {universes} {links} {speed}")

    def run(self) -> None:
        """Runs all operations, lets the cluster recover, and checks all invariants."""
        operations: list[tuple[float, Callable[[], None]]] = [
            (40, self.callers.allocate),
            (30, self.callers.release),
            (4, self.callers.allocate_static),
            (2, self.callers.claim),
            (2, self.callers.give_up),
            (1, self.callers.rush),
            (4, self.faults.restart),
            (2, self.faults.restart_without_state),
            (2, self.faults.partition),
            (3, self.faults.heal),
            (1, self.faults.kill),
            (2, self.operators.remove),
            (1, self.operators.remove_all),
            (0.5, self.operators.remove_by_mistake),
            (1, self.operators.remove_while_it_gives),
            (0.3, self.operators.copy_disk),
            (1, self.operators.lose_records),
            (1, self.faults.revive),
            (1, self.faults.jump),
            (1, self.operators.join),
            (0.2, self.operators.leave),
            (1, self.faults.cut_coordination),
        ]
        if self.stage.is_newer:
            operations += [
                (2, self.callers.start_again),
                (1, self.faults.restart_without_files),
                (1, self.operators.restore_records),
            ]
        if self.seed >= SILENT:
            operations += [
                (2, self.operators.remove_beside_a_silent_peer),
                (0.5, self.operators.strip_holdings),
            ]
        if self.stage.is_swarm:
            operations[2:] = [(w * self.rng.choice(SWARM_FACTORS), op) for w, op in operations[2:]]
        weights = list(accumulate(weight for weight, _ in operations))
        for _ in range(self.operations):
            (_, operation) = self.rng.choices(operations, cum_weights=weights)[0]
            operation()
            self.world.run(self.rng.choice((0.0, 0.001, 0.05, 0.5, 2.0)))
            self.callers.retry_releases(RETRIED)
        self.calm()
        lost = {each.family for each in self.world.universes} - set(self.world.coordination.geneses)
        is_known = any(self.world.view(n, family) for n in self.books.up() for family in lost)
        if self.stage.lacks_ring and is_known:
            raise Broken("no peer has written the first ring to Coordination again")
        self.books.check_agreement()
        self.books.check_conservation()

    def calm(self) -> None:
        """Ends all faults. The cluster must come to rest."""
        self.stage.note("calm")
        self.world.links.loss = self.world.links.duplication = 0.0
        copies = [number for number in self.world.peers if number >= COPY]
        for number in copies:
            self.operators.stop_copy(number)
        self.world.heal()
        for name in sorted(self.world.coordination.cut_off):
            self.world.coordination.join(name)
        for number in self.books.up():
            for key in list(self.world.peers[number].containers):
                if self.rng.random() < 0.5:
                    self.callers.stop(number, key)
        self._revive_ring()
        self._seed_ring()
        # While they may take the other machine for alive, they take over nothing.
        self.world.run(COLLISION_S + 20.0)
        # Until now, a collision may have hidden the other reasons in a status.
        self._seed_ring()
        for number, fate in self.books.fates.items():
            if fate.left and not fate.dead:
                self.books.check_left(number)
                self.faults.crash(number)
                self.world.kill_node(number)
                fate.dead = True
        self.world.run(20.0)
        dead = [number for number, fate in self.books.fates.items() if fate.dead]
        self._remove(dead)
        self.callers.retry_releases()
        self.world.run(CALM_S)
        if self.stage.has_lost_records:
            self.operators.remove_awaited(dead, CALM_S)

    def _revive_ring(self) -> None:
        """Starts dead nodes again if no running one knows the ring of a family. Observers and too
        few voters cannot create one."""
        if not isinstance(self.stage.late, Observer):
            return
        # A removal from the other side of a partition may still drop the last ring document.
        self.world.run(20.0)
        for _ in self.world.peers:
            up = self.books.up()
            has_disks = any(p.state.documents for n, p in self.world.peers.items() if n not in up)
            families = [universe.family for universe in self.world.universes]
            if not has_disks or all(any(self.world.view(n, f) for n in up) for f in families):
                return
            self.faults.revive()
            self.world.run(20.0)

    def _seed_ring(self) -> None:
        """Makes a node the only seed if it has lost its state and still finds no ring.
        docs/recovery.md has these steps."""
        if not isinstance(self.stage.late, Observer):
            return
        if self.stage.is_current and self._waiting(SEARCHES):
            self.world.run(SEARCH_S)
        for number in self._waiting(LACKS_RING)[:1]:
            self.stage.note("seed", f"{number}")
            self.faults.crash(number)
            self.world.restart_with(number, Seeded(Genesis((peer_name(number),))))

    def _waiting(self, reason: str) -> list[int]:
        """The nodes whose status begins with this reason."""
        allocators = {number: self.world.peers[number].allocator for number in self.stage.staying()}
        return [n for n, a in allocators.items() if a and a.status().reason.startswith(reason)]

    def _remove(self, dead: list[int]) -> None:
        """Removes all dead peers at once, because one would wait for the other. Any live peer can
        do that.

        If another peer takes the space, the request is refused and repeated later. A dead peer that
        no other has met is unknown, until a claim waits for it.
        """
        # In earlier seeds a peer sees no registrations, so each request may end only one life.
        # A new seed without state refuses requests for 60 s, which are up to three attempts.
        for number in self.books.up() * (4 if self.stage.is_newest else 8):
            calls = {victim: self.world.reclaim(number, victim) for victim in dead}
            self.world.run(20.0)
            dead = [v for v in dead if not isinstance(calls[v].outcome, Reclaimed)]
            if all(isinstance(calls[v].outcome, Absent) for v in dead):
                return
        if dead and self.books.up():
            raise Broken(f"no peer can remove {dead}")
