"""Turns events into changes of the table, for the pods of this node.

The table only has what concerns a local pod. Each local pod has a chain for each direction, which
leads on to the chains of its profile. If its policies change, its rules are replaced. The chains
of a profile are there as soon as the object of the pod is known. So little is left when it starts.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable
from dataclasses import replace

from weave_model.prefix import Family, Prefix
from weave_npc.core.cluster.overlay_addresses import known_as
from weave_npc.core.cluster.world import World
from weave_npc.core.enforcement import budget
from weave_npc.core.enforcement.chains import SharedChains, Turnover
from weave_npc.core.enforcement.compiler import Compiled, Compiler
from weave_npc.core.enforcement.edits import Edits
from weave_npc.core.enforcement.local_pods import (
    FIXED_SETS,
    Profile,
    Protected,
    fixed_elements,
    pod_chains,
    protected,
)
from weave_npc.core.enforcement.members import MemberSets, sizes
from weave_npc.core.enforcement.refusals import Refusals
from weave_npc.core.enforcement.rules import ACCEPT, Chain, sets_of
from weave_npc.core.enforcement.selection import Selection
from weave_npc.core.enforcement.sets import AskerSet, LookupSet, PortElement
from weave_npc.core.enforcement.table import Change, Reading, SetContent, Table
from weave_npc.core.names.lookups import Asker
from weave_policy.facts import Labels, Namespace, Node, Pod, PodKey
from weave_policy.policy import Direction, Networks, PodGroup, Policy, PolicyRef

# They are there while a policy names a domain.
_FOR_NAMES = tuple(kind(family) for kind in (AskerSet, LookupSet) for family in Family)
# New pods make sets grow without any change of a policy.
_ELEMENTS_BETWEEN_CHECKS = budget.ELEMENTS // 10


class Enforcement:
    """Follows events. `take_change` returns what they change in the kernel."""

    def __init__(self, *, strict_node_egress: bool = False) -> None:
        self.world = World(strict_node_egress=strict_node_egress)
        self._sets = MemberSets(self.world)
        self._shared = SharedChains(self._sets)
        self._compiler = Compiler(self.world)
        self.edits = Edits(self._shared, self._sets)
        self.refusals = Refusals(self.world, self._exchange_policy)
        # The number of elements when the budgets of all namespaces were checked.
        self._checked_size = 0
        self._admitted: dict[PodKey, tuple[Prefix, ...]] = {}
        # Pods of this node that may start soon.
        self._expected: dict[PodKey, None] = {}
        # Those of the last pod that started. The next one probably has the same.
        self._families: tuple[Family, ...] = (Family.IPV4,)
        # What the kernel has for each local pod.
        self._profiles: dict[PodKey, Profile] = {}
        self._compiled: dict[PodKey, Compiled] = {}
        self._stale: dict[PodKey, None] = {}
        # Local pods without an object.
        self._gone: set[PodKey] = set()
        # Addresses whose running connections may have another verdict now.
        self._doubtful: set[Prefix] = set()
        # The destinations of cut connections, with their local sources. Only a lookup of these
        # is worth a walk through all connections.
        self.cut_off: dict[Prefix, set[Prefix]] = {}
        self._reassigned: set[Prefix] = set()
        # Those of them that a peer has lost, and whose connections may not be judged yet.
        self._vacant: set[Prefix] = set()
        self._has_names = False
        self._wants_lookups = False
        # How answers can be read, and what the kernel has of it.
        self._possible_reading: Reading | None = None
        self._reading: Reading | None = None

    def put_pod(self, pod: Pod) -> None:
        """Adds or replaces a pod of any node."""
        self._gone.discard(pod.key)
        self._put(pod)

    def remove_pod(self, key: PodKey) -> None:
        """Removes a pod. For a local one policies apply until it is retired.

        Its object can be gone while its processes still run.
        """
        if key in self._expected:
            del self._expected[key]
            self._stale[key] = None
        if key in self._admitted:
            self._gone.add(key)
            self._exchange_pod(key, replace(self.world.pods[key], addresses=()))
        else:
            self._exchange_pod(key, None)

    def put_namespace(self, namespace: Namespace) -> None:
        """Adds or replaces a namespace."""
        before = self.world.namespaces.get(namespace.name)
        self.world.put_namespace(namespace)
        self._follow_namespace(namespace.name, before)

    def remove_namespace(self, name: str) -> None:
        """Removes a namespace."""
        before = self.world.namespaces.get(name)
        self.world.remove_namespace(name)
        self._follow_namespace(name, before)

    def put_pod_space(self, space: Networks) -> None:
        """Replaces the addresses that new pods can get."""
        is_other, self.world.pod_space = space != self.world.pod_space, space
        if is_other and self.world.denying:
            self._compile_again()

    def put_node(self, node: Node) -> None:
        """Adds or replaces a node."""
        before = self.world.nodes.get(node.name)
        self.world.put_node(node)
        self._follow_node(before, node)

    def remove_node(self, name: str) -> None:
        """Removes a node."""
        before = self.world.nodes.get(name)
        self.world.remove_node(name)
        self._follow_node(before, None)

    def put_policy(self, policy: Policy) -> None:
        """Adds or replaces a policy."""
        before = self.world.policies.get(policy.ref)
        if before is None or self.refusals.written(before) != policy:
            self._compiler.forget(policy.ref)
            self.refusals.forget(policy.ref)
            self._exchange_policy(policy.ref, policy)

    def remove_policy(self, ref: PolicyRef) -> None:
        """Removes a policy."""
        self._compiler.forget(ref)
        self.refusals.forget(ref)
        self._exchange_policy(ref, None)

    def put_reading(self, reading: Reading | None) -> None:
        """Says how DNS answers are read while a policy names a domain. None: not at all."""
        self._possible_reading = reading

    def put_lookups(self) -> None:
        """Makes the changes of `world.lookups` part of the next change. Otherwise they may wait."""
        self._wants_lookups = True

    def expect(self, key: PodKey) -> None:
        """Prepares the policies of a known pod of this node."""
        if key not in self._expected:
            self._expected[key] = None
            self._stale[key] = None

    def admit(self, key: PodKey, addresses: tuple[Prefix, ...]) -> None:
        """Makes policies apply to a known pod of this node at these addresses.

        From now on the pod has these addresses, whatever its object says.
        """
        self._admitted[key] = addresses
        self._families = _families(addresses)
        self._stale[key] = None
        self._put(self.world.pods[key])

    def doubt(self, addresses: Iterable[Prefix]) -> None:
        """These addresses were in use before they were admitted, so they may have connections."""
        self._doubtful.update(addresses)

    def retire(self, key: PodKey) -> None:
        """Forgets a pod that has left this node."""
        if self._admitted.pop(key, None) is None:
            return
        self._stale[key] = None
        if key in self._gone:
            self._gone.discard(key)
            self.remove_pod(key)
        else:
            self._exchange_pod(key, replace(self.world.pods[key], addresses=()))

    def take_change(self) -> Change:
        """The changes of the kernel for all events since the last call."""
        if self._wants_lookups or self._stale or self._has_names is not bool(self.world.naming):
            self._wants_lookups = False
            self._follow_lookups()
        came, went = self._use_within_budgets(), Turnover()
        self._sets.fill()
        self.edits.report()
        before = {key: self._profiles.pop(key) for key in self._stale if key in self._profiles}
        self._profiles |= {key: self._profile(key) for key in self._stale if key in self._compiled}
        for profile in before.values():
            self._shared.release(profile.ingress, went)
            self._shared.release(profile.egress, went)
        after = {key: self._profiles[key] for key in self._stale if key in self._profiles}
        # By address: the object of a pod can come after its start, and replaces its stand-in.
        was = {address: profile for profile in before.values() for address in profile.addresses}
        for profile in after.values():
            self._doubtful.update(
                each for each in profile.addresses if was.get(each, profile) != profile
            )
        self._stale.clear()
        self._follow_askers(before.values(), after.values())
        self._follow_naming()
        change = _change(self._sets.take(), came, went, before, after)
        reading = self._possible_reading if self._has_names else None
        if reading != self._reading:
            self._reading = reading
            return replace(change, new_reading=reading, ends_reading=reading is None)
        return change

    @property
    def is_changing(self) -> bool:
        """Whether anything has happened since the last `take_change`. It may be undone before the
        next."""
        return bool(self._stale) or self._sets.is_changing

    @property
    def local(self) -> frozenset[Prefix]:
        """The addresses of all pods of this node."""
        return frozenset(each for profile in self._profiles.values() for each in profile.addresses)

    @property
    def protected(self) -> Protected:
        """Those of them that policies restrict."""
        return protected(self._profiles.values())

    def local_pods(self) -> dict[Prefix, Pod]:
        """The pods of this node by address, also those whose objects are gone."""
        return {
            address: replace(pod, addresses=addresses)
            for key, addresses in self._admitted.items()
            if (pod := self.world.pods.get(key)) is not None
            for address in addresses
        }

    def take_doubtful(self) -> set[Prefix]:
        """Addresses whose connections must be judged again, for all changes since the last call.

        Take them with each change. Judge the connections when the change is in the kernel: until
        then new ones can come that it forbids.
        """
        doubtful, self._doubtful = self._doubtful, set()
        # The next owner of an address does not wait for `take_reassigned`.
        taken = set(filter(self.world.pods_at, self._vacant))
        self._vacant -= taken
        return doubtful | taken

    def take_reassigned(self) -> set[Prefix]:
        """Addresses that peers of local policies got or lost since the last call.

        A conntrack entry outlives its pod. The next owner must not inherit its verdict.
        """
        reassigned, self._reassigned = self._reassigned, set()
        self._vacant &= reassigned
        return reassigned

    def table(self) -> Table:
        """All that the kernel should have once the last change is carried out."""
        sets = {name: SetContent(kind) for name, kind in FIXED_SETS.items()}
        for name, elements in fixed_elements(self._profiles).items():
            sets[name] = SetContent(FIXED_SETS[name], frozenset(elements))
        return Table(
            frozenset(self._shared.counters),
            sets | self._sets.contents(),
            self._shared.chains | pod_chains(self._profiles),
            self._reading,
        )

    def unwritten(self, written: Collection[str]) -> dict[PolicyRef, Chain]:
        """Returns the rules of each policy in force that is not in one of these chains."""
        found: defaultdict[PolicyRef, dict[int, Chain]] = defaultdict(dict)
        for compiled in {id(each): each for each in self._compiled.values()}.values():
            for policy, rules in self._compiler.outside_of(compiled, written):
                found[policy][id(rules)] = rules
        return {ref: sum(each.values(), ()) for ref, each in found.items()}

    def trial(self, chains: Iterable[Chain]) -> Table:
        """Returns a table with these rules of `unwritten`. None of them leads to another chain."""
        rules = tuple(replace(rule, verdict=ACCEPT) for chain in chains for rule in chain)
        counters = frozenset(rule.counter for rule in rules if rule.counter)
        return Table(counters, self._sets.contents(set(sets_of(rules))), {"trial": rules})

    def _use_within_budgets(self) -> Turnover:
        """Uses the chains of stale pods, after it has refused the policies that cost too much."""
        for key in self._stale:
            self._compiled.pop(key, None)
        unchecked = {key.namespace for key in self._stale}
        if abs(self._sets.size - self._checked_size) > _ELEMENTS_BETWEEN_CHECKS:
            self._checked_size = self._sets.size
            unchecked |= {key.namespace for key in self._compiled}
        selections = self._select(self._stale)
        # A check takes time for each policy, so it is left out where it cannot find anything.
        suspects = unchecked & self.refusals.over_budget.keys()
        suspects |= {
            n for n, each in selections.items() if budget.has_many_jumps(self._compiler, each)
        }
        if self._check_budgets(suspects):
            selections = self._select(self._stale)
        came, used = self._use(selections)
        if not (unchecked and self._could_exceed() and self._check_budgets(unchecked - suspects)):
            return came
        for first in used:
            self._shared.release(first, Turnover())
        return self._use(self._select(self._stale))[0]

    def _select(self, keys: Iterable[PodKey]) -> dict[str, Selection]:
        """The local ones of these pods, by namespace."""
        pods: defaultdict[str, dict[PodKey, tuple[Family, ...]]] = defaultdict(dict)
        for key in filter(self._is_local, keys):
            pods[key.namespace][key] = _families(self._admitted.get(key, ())) or self._families
        return {name: Selection(self.world, each) for name, each in pods.items()}

    def _use(self, selections: dict[str, Selection]) -> tuple[Turnover, list[str]]:
        """Returns what is new, and the name of each chain for each of its uses."""
        came, used = Turnover(), []
        for namespace, selection in selections.items():
            with self.edits.counting(namespace):
                for key, compiled in self._compiler.pods(selection):
                    self._compiled[key] = compiled
                    for first in compiled.firsts.values():
                        self._shared.use(first, compiled.chains, came)
                        used.append(first)
        return came, used

    def _could_exceed(self) -> bool:
        """False: all namespaces together are within the budget of one."""
        sets, most = self._sets, budget.limit(self.world)
        # Profiles share sections, but the budget counts the jumps of each.
        jumps = sum(len(each.bundles) for each in self._compiled.values()) * len(Direction)
        return (
            self._shared.rules + jumps > most.rules
            or len(sets.homes) + sum(not each.is_tagged for each in sets.unfilled) > most.lists
            or sets.size + sum(sizes(self.world, sets.unfilled).values()) > most.elements
        )

    def _check_budgets(self, namespaces: Iterable[str]) -> bool:
        """Returns whether other policies are refused than before."""
        has_changed, written = False, self.refusals.written
        for name in namespaces:
            keys = (key for key in self._admitted | self._expected if key.namespace == name)
            pods = self._select(keys).get(name)
            found = budget.exceeding(self.world, self._compiler, pods, written) if pods else {}
            has_changed |= self.refusals.put_over_budget(name, found)
        return has_changed

    def _profile(self, key: PodKey) -> Profile:
        compiled, addresses = self._compiled[key], self._admitted.get(key, ())
        return Profile(
            addresses,
            compiled.firsts[Direction.INGRESS],
            compiled.firsts[Direction.EGRESS],
            compiled.is_selected,
            compiled.judges_own_node,
            compiled.staged,
            Asker(addresses, compiled.names) if addresses and compiled.names is not None else None,
            compiled.restricted,
        )

    def _follow_askers(self, before: Iterable[Profile], after: Iterable[Profile]) -> None:
        old, new = ({p.addresses: p.asker for p in each if p.asker} for each in (before, after))
        if old == new:
            return
        lookups = self.world.lookups
        had = list(lookups.askers)
        for addresses in old.keys() - new.keys():
            lookups.remove_asker(old[addresses])
        for addresses, asker in new.items():
            if old.get(addresses) != asker:
                lookups.put_asker(asker)
                # Otherwise the policy would end the connections to the names that it allows.
                for found, until_s in self.world.recorded_lookups(addresses[0]):
                    name, former = found.lookup.name, old.get(addresses)
                    if asker.may_reach(name) and not (former and former.may_reach(name)):
                        lookups.adopt([found], until_s)
        self._sets.move_askers(had, lookups.askers)
        self._follow_lookups()

    def _follow_lookups(self) -> None:
        came = (each for each in self._sets.move_lookups() if isinstance(each, Prefix))
        self._doubtful.update(filter(self.cut_off.__contains__, came))

    def _follow_naming(self) -> None:
        if self._has_names is bool(self.world.naming):
            return
        self._has_names = not self._has_names
        for named in _FOR_NAMES:
            if self._has_names:
                self._sets.use(named)
            else:
                self._sets.release(named)
        if not self._has_names:
            self.world.lookups.clear()

    def _put(self, pod: Pod) -> None:
        # A pod without an object is not a peer of others.
        is_gone = pod.key in self._gone
        addresses = () if is_gone else self._admitted.get(pod.key, pod.addresses)
        if addresses != pod.addresses:
            pod = replace(pod, addresses=addresses)
        self._exchange_pod(pod.key, pod)

    def _exchange_pod(self, key: PodKey, after: Pod | None) -> None:
        before = self.world.pods.get(key)
        if after is None:
            self.world.remove_pod(key)
        else:
            self.world.put_pod(after)
        if before == after:
            return
        if self._sets.move(before, after):
            had, has = ({*pod.addresses} if pod else set() for pod in (before, after))
            self._doubtful |= had & has
            self._reassigned |= had ^ has
            self._vacant |= had - has
        if self._is_local(key):
            self._stale[key] = None

    def _exchange_policy(self, ref: PolicyRef, after: Policy | None) -> None:
        before = self.world.policies.get(ref)
        if after is None:
            self.world.remove_policy(ref)
        else:
            self.world.put_policy(after)
        self._compiler.follow(before, after)
        self.edits.note(ref.namespace)
        for subject in {policy.subject for policy in (before, after) if policy}:
            self._touch(subject)

    def _follow_namespace(self, name: str, before: Labels | None) -> None:
        if before == self.world.namespaces.get(name):
            return
        for each in self._sets.move_namespace(name, before):
            if isinstance(each, Prefix | PortElement):
                self._doubtful.add(each.address if isinstance(each, PortElement) else each)
        local = self._admitted | self._expected
        self._stale |= dict.fromkeys(key for key in local if key.namespace == name)

    def _follow_node(self, before: Node | None, after: Node | None) -> None:
        if before != after:
            moved = self._sets.move_node(before, after)
            self._doubtful.update(each for each in moved if isinstance(each, Prefix))
        if known_as(before) != known_as(after):
            # Any set of blocks may have other addresses now.
            self._compile_again()

    def _compile_again(self) -> None:
        self._compiler = Compiler(self.world)
        self._stale |= dict.fromkeys(self._admitted | self._expected)

    def _touch(self, subject: PodGroup) -> None:
        world, is_wide = self.world, not isinstance(subject.namespaces, str)
        # The other local pods are stale already.
        for key in self._compiled:
            if (is_wide or key.namespace == subject.namespaces) and (
                key in self._stale or world.is_member(key, subject) or world.lacks_namespace(key)
            ):
                self._stale[key] = None

    def _is_local(self, key: PodKey) -> bool:
        return key in self._admitted or key in self._expected


def _change(
    of_sets: Change,
    came: Turnover,
    went: Turnover,
    before: dict[PodKey, Profile],
    after: dict[PodKey, Profile],
) -> Change:
    new_elements, old_elements = dict(of_sets.new_elements), dict(of_sets.old_elements)
    old_fixed, new_fixed = fixed_elements(before), fixed_elements(after)
    for name in FIXED_SETS:
        new_elements[name] = frozenset(new_fixed[name] - old_fixed[name])
        old_elements[name] = frozenset(old_fixed[name] - new_fixed[name])
    old_chains, new_chains = pod_chains(before), pod_chains(after)
    changed = {
        name: chain
        for name, chain in new_chains.items()
        if name in old_chains and old_chains[name] != chain
    }
    return replace(
        of_sets,
        new_counters=frozenset(came.counters),
        new_elements={name: elements for name, elements in new_elements.items() if elements},
        new_chains=came.chains
        | {name: chain for name, chain in new_chains.items() if name not in old_chains},
        other_rules=changed,
        old_elements={name: elements for name, elements in old_elements.items() if elements},
        old_chains=frozenset(went.chains) | (old_chains.keys() - new_chains.keys()),
        old_counters=frozenset(went.counters),
    )


def _families(addresses: Iterable[Prefix]) -> tuple[Family, ...]:
    return tuple(sorted({address.family for address in addresses}))
