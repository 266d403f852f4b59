"""Turns events into changes of the table, for the pods of this node.

The table only has what concerns a local pod. Each local pod has a chain for each direction, which
leads on to the chains of its profile. If its policies change, its rules are replaced. The chains
of a profile are there as soon as the object of the pod is known. So little is left when it starts.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import replace

from weave_model.prefix import Family, Prefix
from weave_npc.core.cluster.membership import Move
from weave_npc.core.cluster.overlay_addresses import known_as
from weave_npc.core.cluster.world import World
from weave_npc.core.enforcement.chains import SharedChains, Turnover
from weave_npc.core.enforcement.compiler import Compiler, Side, judges_own_node
from weave_npc.core.enforcement.local_pods import (
    FIXED_SETS,
    Profile,
    Protected,
    fixed_elements,
    pod_chains,
    protected,
)
from weave_npc.core.enforcement.members import MemberSets
from weave_npc.core.enforcement.rules import AskerSet, LookupSet, NamedSet, SetElement, set_name
from weave_npc.core.enforcement.table import Change, Element, Reading, SetContent, Table
from weave_npc.core.facts import Namespace, Node, Pod, PodKey
from weave_npc.core.names.lookups import Asker
from weave_npc.core.policies.policy import Direction, Networks, PodGroup, Policy, PolicyRef, Tier

# They are there while a policy names a domain.
_FOR_NAMES = tuple(kind(family) for kind in (AskerSet, LookupSet) for family in Family)


class Enforcement:
    """Follows events. `take_change` returns what they change in the kernel."""

    def __init__(self, *, strict_node_egress: bool = False) -> None:
        self.world = World(strict_node_egress=strict_node_egress)
        self._sets = MemberSets(self.world)
        self._shared = SharedChains(self._sets)
        self._compiler = Compiler(self.world)
        self._admitted: dict[PodKey, tuple[Prefix, ...]] = {}
        # Pods of this node that may start soon.
        self._expected: dict[PodKey, None] = {}
        # Those of the last pod that started. The next one probably has the same.
        self._families: tuple[Family, ...] = (Family.IPV4,)
        # What the kernel has for each local pod.
        self._profiles: dict[PodKey, Profile] = {}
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
        # Elements of sets that came (True) or went since the last change.
        self._moved: defaultdict[NamedSet, dict[SetElement, bool]] = defaultdict(dict)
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
            self._follow(self.world.put_pod(replace(self.world.pods[key], addresses=())))
        else:
            self._follow(self.world.remove_pod(key))

    def put_namespace(self, namespace: Namespace) -> None:
        """Adds or replaces a namespace."""
        if namespace.name not in self.world.namespaces:
            self._touch_namespace(namespace.name)
        self._follow(self.world.put_namespace(namespace))

    def remove_namespace(self, name: str) -> None:
        """Removes a namespace."""
        self._touch_namespace(name)
        self._follow(self.world.remove_namespace(name))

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
        if before == policy:
            return
        if before is not None:
            self._touch(before.subject)
            self._compiler.forget(policy.ref)
        self.world.put_policy(policy)
        self._touch(policy.subject)

    def remove_policy(self, ref: PolicyRef) -> None:
        """Removes a policy."""
        policy = self.world.policies.get(ref)
        if policy is not None:
            self._touch(policy.subject)
            self._compiler.forget(ref)
            self.world.remove_policy(ref)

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
            self._follow(self.world.put_pod(replace(self.world.pods[key], addresses=())))

    def take_change(self) -> Change:
        """The changes of the kernel for all events since the last call."""
        came, went = Turnover(), Turnover()
        if self._wants_lookups or self._stale or self._has_names is not bool(self.world.naming):
            self._wants_lookups = False
            self._follow_lookups()
        before = {key: self._profiles.pop(key) for key in self._stale if key in self._profiles}
        for key, profile in self._compiled(came):
            self._profiles[key] = profile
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
        self._follow_naming(came, went)
        moved, self._moved = self._moved, defaultdict(dict)
        change = _change(came, went, moved, before, after, self._sets)
        reading = self._possible_reading if self._has_names else None
        if reading != self._reading:
            self._reading = reading
            return replace(change, new_reading=reading, ends_reading=reading is None)
        return change

    @property
    def is_changing(self) -> bool:
        """Whether anything has happened since the last `take_change`. It may be undone before the
        next."""
        return bool(self._stale or self._moved)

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
            sets | dict(self._sets.contents()),
            self._shared.chains | pod_chains(self._profiles),
            self._reading,
        )

    def _compiled(self, came: Turnover) -> Iterator[tuple[PodKey, Profile]]:
        """The new profiles of stale pods."""
        for key in self._stale:
            if not self._is_local(key):
                continue
            addresses, policies = self._admitted.get(key, ()), self.world.selecting(key)
            families = _families(addresses) or self._families
            ingress, egress = (
                self._compiler.profile(policies, Side(direction, families))
                for direction in Direction
            )
            self._shared.use(*ingress, came)
            self._shared.use(*egress, came)
            is_strict = self.world.strict_node_egress
            judges = any(judges_own_node(each, is_strict=is_strict) for each in policies)
            with_staged = self.world.selecting(key, staged=True)
            staged = frozenset(
                direction
                for policy in with_staged
                for direction in Direction
                if policy.is_staged and policy.rules(direction) is not None
            )
            asker = None
            if addresses and any(policy.ref in self.world.naming for policy in with_staged):
                asker = Asker(addresses, frozenset(n for policy in policies for n in policy.names))
            firsts = ingress[0], egress[0]
            restricted = frozenset(
                direction
                for policy in policies
                for direction in Direction
                if policy.rules(direction) is not None
                and (policy.tier is Tier.NETWORK_POLICY or policy.denies(direction))
            )
            yield (
                key,
                Profile(addresses, *firsts, bool(policies), judges, staged, asker, restricted),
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
        self._note(self._sets.move_askers(had, lookups.askers))
        self._follow_lookups()

    def _follow_lookups(self) -> None:
        elements = list(self._sets.move_lookups())
        self._note(elements)
        came = (each for _, each, is_in in elements if is_in and isinstance(each, Prefix))
        self._doubtful.update(filter(self.cut_off.__contains__, came))

    def _follow_naming(self, came: Turnover, went: Turnover) -> None:
        if self._has_names is bool(self.world.naming):
            return
        self._has_names = not self._has_names
        for named in _FOR_NAMES:
            if self._has_names:
                self._sets.use(named)
                came.sets[named] = None
            else:
                self._sets.release(named)
                went.sets[named] = None
        if not self._has_names:
            self.world.lookups.clear()

    def _put(self, pod: Pod) -> None:
        # A pod without an object is not a peer of others.
        is_gone = pod.key in self._gone
        addresses = () if is_gone else self._admitted.get(pod.key, pod.addresses)
        if addresses != pod.addresses:
            pod = replace(pod, addresses=addresses)
        self._follow(self.world.put_pod(pod))

    def _follow(self, moves: Iterable[Move]) -> None:
        for move in moves:
            elements = list(self._sets.move(move))
            self._note(elements)
            if elements:
                had, has = ({*pod.addresses} if pod else set() for pod in (move.before, move.after))
                self._doubtful |= had & has
                self._reassigned |= had ^ has
                self._vacant |= had - has
            for pod in (move.before, move.after):
                if pod is not None and self._is_local(pod.key):
                    self._stale[pod.key] = None

    def _follow_node(self, before: Node | None, after: Node | None) -> None:
        if before != after:
            elements = list(self._sets.move_node(before, after))
            self._note(elements)
            self._doubtful.update(each for _, each, _ in elements if isinstance(each, Prefix))
        if known_as(before) != known_as(after):
            # Any set of blocks may have other addresses now.
            self._compile_again()

    def _compile_again(self) -> None:
        self._compiler = Compiler(self.world)
        self._stale |= dict.fromkeys(self._admitted | self._expected)

    def _touch(self, subject: PodGroup) -> None:
        members = self.world.members(subject)
        local = self._admitted | self._expected
        might_select = self.world.lacks_namespace
        self._stale |= dict.fromkeys(key for key in local if key in members or might_select(key))

    def _touch_namespace(self, name: str) -> None:
        if self.world.denying:
            local = self._admitted | self._expected
            self._stale |= dict.fromkeys(key for key in local if key.namespace == name)

    def _is_local(self, key: PodKey) -> bool:
        return key in self._admitted or key in self._expected

    def _note(self, elements: Iterable[tuple[NamedSet, SetElement, bool]]) -> None:
        for named, element, came in elements:
            moved = self._moved[named]
            if moved.pop(element, came) is came:
                moved[element] = came


def _change(
    came: Turnover,
    went: Turnover,
    moved: dict[NamedSet, dict[SetElement, bool]],
    before: dict[PodKey, Profile],
    after: dict[PodKey, Profile],
    sets: MemberSets,
) -> Change:
    new_elements: dict[str, frozenset[Element]] = {}
    old_elements: dict[str, frozenset[Element]] = {}
    for named, elements in moved.items():
        if named not in came.sets and named not in went.sets:
            name = set_name(named)
            new_elements[name] = frozenset(each for each, is_new in elements.items() if is_new)
            old_elements[name] = frozenset(each for each, is_new in elements.items() if not is_new)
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
    return Change(
        new_counters=frozenset(came.counters),
        new_sets={set_name(named): sets.content(named) for named in came.sets},
        new_elements={name: elements for name, elements in new_elements.items() if elements},
        new_chains=came.chains
        | {name: chain for name, chain in new_chains.items() if name not in old_chains},
        other_rules=changed,
        old_elements={name: elements for name, elements in old_elements.items() if elements},
        old_chains=frozenset(went.chains) | (old_chains.keys() - new_chains.keys()),
        old_sets=frozenset(map(set_name, went.sets)),
        old_counters=frozenset(went.counters),
    )


def _families(addresses: Iterable[Prefix]) -> tuple[Family, ...]:
    return tuple(sorted({address.family for address in addresses}))
