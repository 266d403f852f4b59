"""Creates the parts of an allocator from the stored state and the options."""

from __future__ import annotations

import random
from dataclasses import dataclass

from weave_ipam.core.leaving import Leaving
from weave_ipam.core.pool.pool import Pool
from weave_ipam.core.requests.allocations import Allocations
from weave_ipam.core.requests.ledger import Ledger
from weave_ipam.core.requests.queue import RequestQueue
from weave_ipam.core.restart import fitting
from weave_ipam.core.ring.initial import Initial
from weave_ipam.core.ring.lives import Lives
from weave_ipam.core.ring.ring import Ring
from weave_ipam.core.takeover.takeovers import Takeovers
from weave_ipam.core.values.documents import AcceptorState
from weave_ipam.core.values.effects import Effect
from weave_ipam.core.values.options import Options
from weave_ipam.core.values.peers import Peers
from weave_ipam.core.values.records import State
from weave_model.prefix import Family, subtract


@dataclass(frozen=True, slots=True)
class Parts:
    """The parts of an allocator. All of them add their effects to the same list."""

    peers: Peers
    lives: Lives
    pools: dict[Family, Pool]
    allocations: Allocations
    queue: RequestQueue
    takeovers: Takeovers
    leaving: Leaving


def assemble(
    options: Options, state: State, rng: random.Random, now: float, effects: list[Effect]
) -> Parts:
    """Creates the parts of an allocator.

    Allocations in `state` are always kept. Ring documents are dropped if they belong to another
    peer or another range.
    """
    peers = Peers(options.name, options.nickname)
    fit = fitting(state, options, effects)
    lives = Lives(fit.ended, effects)
    pools: dict[Family, Pool] = {}
    for family_options in options.families:
        family = family_options.family
        acceptor = fit.acceptors.get(family, AcceptorState())
        initial = Initial(
            family_options.universe, options.name, options.init, acceptor, rng, effects
        )
        former = filter(family_options.universe.contains, fit.geneses)
        first = max(former, key=lambda each: each.length, default=family_options.universe)
        initial.remember(fit.geneses.get(first))
        own = fit.documents.get(family)
        if own is not None:
            initial.is_in_use = not options.has_rebooted
            # If this peer left the cluster before, its document says that its own life is over.
            lives.learn(own.ended)
        ring = Ring(family_options.universe, own, initial, peers, lives, effects)
        ring.replicas.remember(first)
        pools[family] = Pool(
            family_options, ring, peers, rng, effects, quarantine_s=options.quarantine_s
        )
    all_pools = tuple(pools.values())
    ledger = Ledger(fit.allocations, fit.generation, options.boot_generation)
    allocations = Allocations(ledger, pools, effects)
    queue = RequestQueue(allocations, pools, effects, quarantine_s=options.quarantine_s)
    allocations.load(fit.quarantine, now, options.quarantine_s)
    takeovers = Takeovers(peers, lives, pools, rng, effects)
    takeovers.recorder.start(is_bound=fit.is_bound)
    for family, document in fit.documents.items():
        if added := subtract([document.universe], [state.documents[family].universe]):
            takeovers.claimants[family].want(added)
    leaving = Leaving(peers, all_pools, takeovers.own_life, effects)
    return Parts(peers, lives, pools, allocations, queue, takeovers, leaving)
