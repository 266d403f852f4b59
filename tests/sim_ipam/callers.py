"""What callers do: containers that start and stop, with addresses from here and elsewhere."""

from __future__ import annotations

from tests.sim_ipam.call import Outcome
from tests.sim_ipam.stage import Stage
from tests.sim_ipam.world import pod
from weave_ipam.core.values.results import Allocated, Claimed, InUse, Released
from weave_model.attachment import AttachmentKey, Workload
from weave_model.prefix import Prefix, format_address

# The timeout of a container runtime.
DEADLINE_S = 30.0


class Callers:
    """The container runtimes of all nodes. Operations without arguments select their nodes at
    random.
    """

    def __init__(self, stage: Stage) -> None:
        self._stage = stage
        self._world = stage.world
        self._books = stage.books
        self._names = 0
        # The number of the latest start of each container that has started again, by its node.
        self._starts: dict[tuple[int, AttachmentKey], int] = {}

    def allocate(self) -> None:
        number = self._stage.any_caller()
        if number is None:
            return
        name = self._new_name()
        self._stage.note("allocate", f"{number} {name}")
        self._allocate(number, name, None)

    def allocate_static(self) -> None:
        number = self._stage.any_caller()
        if number is None:
            return
        universe = self._world.universes[0]
        address = universe.address + self._world.rng.randrange(1, universe.size - 1)
        name = self._new_name()
        self._stage.note("static", f"{number} {name} {format_address(universe.family, address)}")
        self._allocate(number, name, Prefix.host(universe.family, address))

    def claim(self) -> None:
        """Starts a container whose address comes from another program, such as the runtime's own
        IPAM plugin.
        """
        number = self._stage.any_caller()
        if number is None:
            return
        universe = self._world.universes[0]
        offset = self._world.rng.randrange(1, universe.size - 1)
        address = Prefix.host(universe.family, universe.address + offset)
        peer, key = self._world.peers[number], pod(self._new_name())
        self._stage.note("claim", f"{number} {key.container_id} {address}")

        def done(outcome: Outcome) -> None:
            if isinstance(outcome, Claimed) and not self._books.fates[number].left:
                self._books.check_unique(number, key, address)
                peer.containers[key] = InUse(key, (address,), Workload())
            elif isinstance(outcome, Claimed):
                self._books.fates[number].gone.add(key)

        call = peer.call(lambda a, r: a.claim(r, key, Workload(), (address,), peer.now), done)
        self._world.scheduler.after(DEADLINE_S, peer.give_up, call)

    def _allocate(
        self, number: int, name: str, address: Prefix | None, subnets: tuple[Prefix, ...] = ()
    ) -> None:
        peer, key = self._world.peers[number], pod(name)
        requested = (address,) if address is not None else ()
        call = peer.call(
            lambda a, r: a.allocate(r, key, Workload(), subnets, requested, peer.now),
            lambda outcome: self._started(number, key, outcome),
        )
        self._world.scheduler.after(DEADLINE_S, peer.give_up, call)

    def rush(self) -> None:
        """Starts many containers at once on every node, on both sides of each partition."""
        self._stage.note("rush")
        for number in self._books.up():
            if not self._books.fates[number].left:
                for _ in range(self._world.rng.randint(1, 8)):
                    self._allocate(number, self._new_name(), None)

    def ask_within(self, number: int, block: str) -> None:
        """Starts a container that requests an address from a block of another node."""
        name = self._new_name()
        self._stage.note("ask", f"{number} {name} {block}")
        self._allocate(number, name, None, (Prefix.parse(block),))

    def release(self) -> None:
        chosen = self._any_running()
        if chosen is not None:
            number, key = chosen
            self._stage.note("release", f"{number} {key.container_id}")
            self.stop(number, key)

    def start_again(self) -> None:
        """A container starts again under its old id."""
        chosen = self._any_running()
        if chosen is not None and not self._books.fates[chosen[0]].left:
            self.ask_again(*chosen)

    def start_some_again(self, number: int) -> None:
        """After a boot, some containers start again under their old ids. The others are gone."""
        for key in sorted(self._books.fates[number].gone):
            if self._world.rng.random() < 0.5:
                self.ask_again(number, key)

    def ask_again(self, number: int, key: AttachmentKey) -> None:
        """Requests an address for a container whose old one was never released."""
        self._stage.note("start again", f"{number} {key.container_id}")
        peer, gone = self._world.peers[number], self._books.fates[number].gone
        peer.containers.pop(key, None)
        gone.discard(key)
        start = self._starts[number, key] = self._starts.get((number, key), 0) + 1

        def done(outcome: Outcome) -> None:
            self._started(number, key, outcome, is_new=False)
            end(is_over=not isinstance(outcome, Allocated))

        def end(*, is_over: bool) -> None:
            # A runtime never sends DEL while a later ADD of the same container waits.
            if start != self._starts[number, key]:
                return
            # After an error the runtime removes what is left.
            if is_over and key not in peer.containers:
                gone.add(key)
            elif key in peer.containers:
                gone.discard(key)

        call = peer.call(lambda a, r: a.allocate(r, key, Workload(), (), (), peer.now), done)
        self._world.scheduler.after(DEADLINE_S, peer.give_up, call)
        self._world.scheduler.after(DEADLINE_S, lambda: end(is_over=True))

    def give_up(self) -> None:
        waiting = [
            (number, call)
            for number in self._books.up()
            for call in self._world.peers[number].calls.values()
            if call.done is not None
        ]
        if waiting:
            number, call = self._world.rng.choice(waiting)
            self._stage.note("give up", f"{number}")
            self._world.peers[number].give_up(call)

    def _started(
        self, number: int, key: AttachmentKey, outcome: Outcome, *, is_new: bool = True
    ) -> None:
        """Starts a container. One that is not new may have claimed a quarantined address."""
        self._stage.count(type(outcome).__name__)
        if not isinstance(outcome, Allocated):
            return
        if self._books.fates[number].left:
            # The node answered before it left. The pod comes too late to be part of the network.
            self._books.fates[number].gone.add(key)
            return
        peer = self._world.peers[number]
        for issued in outcome.addresses:
            self._books.check_unique(number, key, issued.address)
            if is_new:
                self._books.check_rested(number, issued.address)
        self._world.started(peer, key, outcome)

    def stop(self, number: int, key: AttachmentKey) -> None:
        """Ends a container, and releases its address until that is confirmed."""
        self._world.peers[number].containers.pop(key, None)
        self._books.fates[number].gone.add(key)
        self._retry_release(number, key)

    def retry_releases(self, share: float = 1.0) -> None:
        """Repeats some of the releases that are not confirmed yet."""
        for number in self._books.up():
            for key in sorted(self._books.fates[number].gone):
                if share == 1.0 or self._world.rng.random() < share:
                    self._retry_release(number, key)

    def _retry_release(self, number: int, key: AttachmentKey) -> None:
        peer = self._world.peers[number]
        if peer.allocator is None:
            return

        asked = self._world.now

        def done(outcome: Outcome) -> None:
            if isinstance(outcome, Released):
                self._books.fates[number].gone.discard(key)
                for address in outcome.addresses:
                    self._books.released[address] = asked, number

        peer.call(lambda a, r: a.release(r, key, 0, peer.now), done)

    def _any_running(self) -> tuple[int, AttachmentKey] | None:
        running = [
            (number, key)
            for number in self._books.up()
            for key in self._world.peers[number].containers
        ]
        return self._world.rng.choice(running) if running else None

    def _new_name(self) -> str:
        self._names += 1
        return f"c{self._names}"
