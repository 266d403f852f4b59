"""All facts and policies together, and which policies select a pod."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Self

from weave_model.prefix import Prefix
from weave_npc.core.cluster.overlay_addresses import OverlayAddresses
from weave_npc.core.names.lookups import Allowed, Lookups
from weave_policy.facts import ISOLATED, OPEN, Labels, Namespace, Node, Pod, PodKey
from weave_policy.groups import GroupIndex, PodMasks, is_member
from weave_policy.policy import (
    Direction,
    Networks,
    PodGroup,
    Policy,
    PolicyRef,
)
from weave_policy.sharing import trim


class World:
    """All facts and policies. It changes with each event, and the order of
    events does not matter."""

    def __init__(self, *, strict_node_egress: bool = False) -> None:
        # NetworkPolicies also judge the connections of a pod to its own node.
        self.strict_node_egress = strict_node_egress
        self.overlay = OverlayAddresses()
        # The addresses that new pods can get. Without any, the facts count as complete.
        self.pod_space = Networks(())
        # The policies with a Deny rule.
        self.denying: dict[PolicyRef, Policy] = {}
        # The policies with domain names, also staged ones.
        self.naming: dict[PolicyRef, Policy] = {}
        self.lookups = Lookups()
        # As `lookups.names_of`, for recorded pods. They only describe, and no verdict asks them.
        self.recorded_names: Callable[[Prefix, Prefix], list[str]] = lambda _pod, _address: []
        # What a recorded pod has looked up, each with its end. Its first policy begins with these.
        self.recorded_lookups: Callable[[Prefix], Iterable[tuple[Allowed, float]]] = lambda _: ()
        self.nodes: dict[str, Node] = {}
        self.policies: dict[PolicyRef, Policy] = {}
        # Gets each pod before it is replaced or removed.
        self.on_departure: Callable[[Pod], None] | None = None
        self._pods: dict[PodKey, Pod] = {}
        self._namespaces: dict[str, Labels] = {}
        self._pods_in: dict[str, dict[PodKey, Pod]] = {}
        # The addresses of all nodes. None: not collected since their last change.
        self._of_nodes: set[Prefix] | None = None
        # The newest pod comes last.
        self._at_address: dict[Prefix, tuple[PodKey, ...]] = {}
        self._by_subject: dict[PodGroup, dict[PolicyRef, Policy]] = {}
        self._subjects = GroupIndex()

    @classmethod
    def of(
        cls,
        namespaces: Mapping[str, Labels],
        nodes: Mapping[str, Node],
        pods: Iterable[Pod],
        policies: Iterable[Policy],
        *,
        strict_node_egress: bool = False,
    ) -> Self:
        """A world with all these."""
        world = cls(strict_node_egress=strict_node_egress)
        for name, labels in namespaces.items():
            world.put_namespace(Namespace(name, labels))
        for node in nodes.values():
            world.put_node(node)
        for pod in pods:
            world.put_pod(pod)
        for policy in policies:
            world.put_policy(policy)
        return world

    def put_pod(self, pod: Pod) -> None:
        """Adds or replaces a pod."""
        self._forget_addresses(pod.key)
        for address in pod.addresses:
            self._at_address[address] = (*self._at_address.get(address, ()), pod.key)
        self._pods[pod.key] = self._pods_in.setdefault(pod.key.namespace, {})[pod.key] = pod

    def remove_pod(self, key: PodKey) -> None:
        """Removes a pod; an unknown one changes nothing."""
        self._forget_addresses(key)
        if self._pods.pop(key, None) is None:
            return
        del self._pods_in[key.namespace][key]
        if not self._pods_in[key.namespace]:
            del self._pods_in[key.namespace]
        trim(len(self._pods) + len(self.policies))

    def put_namespace(self, namespace: Namespace) -> None:
        """Adds or replaces a namespace."""
        self._namespaces[namespace.name] = namespace.labels

    def remove_namespace(self, name: str) -> None:
        """Removes a namespace. Its pods stay, and belong only to groups that name it."""
        self._namespaces.pop(name, None)

    def put_node(self, node: Node) -> None:
        """Adds or replaces a node."""
        self.overlay.follow(self.nodes.get(node.name), node)
        self.nodes[node.name] = node
        self._of_nodes = None

    def remove_node(self, name: str) -> None:
        """Removes a node; an unknown one changes nothing."""
        self.overlay.follow(self.nodes.pop(name, None), None)
        self._of_nodes = None

    def put_policy(self, policy: Policy) -> None:
        """Adds or replaces a policy."""
        self.remove_policy(policy.ref)
        self.policies[policy.ref] = policy
        if any(map(policy.denies, Direction)):
            self.denying[policy.ref] = policy
        if policy.names:
            self.naming[policy.ref] = policy
        if policy.subject not in self._by_subject:
            self._subjects.add(policy.subject)
        self._by_subject.setdefault(policy.subject, {})[policy.ref] = policy

    def remove_policy(self, ref: PolicyRef) -> None:
        """Removes a policy; an unknown one changes nothing."""
        policy = self.policies.pop(ref, None)
        if policy is None:
            return
        self.denying.pop(ref, None)
        self.naming.pop(ref, None)
        del self._by_subject[policy.subject][ref]
        if not self._by_subject[policy.subject]:
            del self._by_subject[policy.subject]
            self._subjects.remove(policy.subject)

    @property
    def pods(self) -> Mapping[PodKey, Pod]:
        """All pods."""
        return self._pods

    @property
    def namespaces(self) -> Mapping[str, Labels]:
        """The labels of all namespaces."""
        return self._namespaces

    def pods_at(self, address: Prefix) -> Sequence[Pod]:
        """The pods with an address, the newest first. There are two for a moment
        when an address moves."""
        keys = reversed(self._at_address.get(address, ()))
        return [self._pods[key] for key in keys]

    def is_unknown(self, address: Prefix) -> bool:
        """Whether any pod could have an address: neither a node nor a pod of a known namespace
        has it."""
        return (
            self.pod_space.contains(address)
            and not any(pod.key.namespace in self.namespaces for pod in self.pods_at(address))
            and not any(address in (*n.addresses, *n.overlay) for n in self.nodes.values())
        )

    def is_inside(self, address: Prefix) -> bool:
        """Whether a pod or a node has an address, or a new pod could get it."""
        if self._of_nodes is None:
            nodes = self.nodes.values()
            self._of_nodes = {
                a for n in nodes for a in (*n.addresses, *n.overlay, *n.other_addresses)
            }
        is_known = address in self._at_address or address in self._of_nodes
        return is_known or self.pod_space.contains(address)

    def lacks_namespace(self, pod: PodKey) -> bool:
        """Whether the object of a pod has come before that of its namespace."""
        is_missing = pod.namespace not in self.namespaces and pod.namespace not in (ISOLATED, OPEN)
        return is_missing and bool(self.pod_space.listed)

    def pods_in(self, namespace: str) -> Collection[Pod]:
        """Returns the pods of a namespace."""
        return self._pods_in.get(namespace, {}).values()

    def masks(self, groups: Collection[PodGroup], *, of_all_pods: bool = False) -> PodMasks:
        """Prepares questions about these groups. The answers hold until the world changes."""
        named = {group.namespaces for group in groups}
        if of_all_pods or not all(isinstance(each, str) for each in named):
            pods = list(self._pods.values())
        else:
            pods = [pod for each in named for pod in self.pods_in(str(each))]
        return PodMasks(pods, self._namespaces, groups)

    def members(self, group: PodGroup) -> Iterable[PodKey]:
        """The pods of a group. For many groups, `masks` is faster."""
        masks = self.masks([group])
        return (pod.key for pod in masks.pods(masks.of([group])))

    def is_member(self, pod: PodKey, group: PodGroup) -> bool:
        """Whether a pod belongs to a group."""
        return pod in self._pods and is_member(self._pods[pod], group, self._namespaces)

    def may_select(self, namespace: str) -> bool:
        """Whether a policy could select a pod of a namespace, whatever its labels are."""
        labels = self.namespaces.get(namespace)
        return any(
            group == namespace
            if isinstance(group := policy.subject.namespaces, str)
            else labels is None or group.matches(labels)
            for policy in self.policies.values()
            if not policy.is_staged
        )

    def selecting(self, pod: PodKey, *, staged: bool = False) -> list[Policy]:
        """The policies that select a pod, in the order in which they are asked.

        Staged ones are among them only if they are asked for. While the namespace is not known,
        the Deny rules of all policies that might select the pod apply.
        """
        found = self._pods.get(pod)
        candidates = self._subjects.candidates(found) if found else ()
        subjects = (g for g in candidates if found and is_member(found, g, self._namespaces))
        return self.in_order(pod, subjects, staged=staged)

    def possible_subjects(self, pods: Iterable[Pod]) -> list[PodGroup]:
        """Returns the groups by which policies select any of these pods, and some others."""
        return self._subjects.candidates(*pods)

    def having(self, subject: PodGroup) -> Collection[Policy]:
        """Returns the policies that select exactly this group."""
        return self._by_subject.get(subject, {}).values()

    def in_order(self, pod: PodKey, subjects: Iterable[PodGroup], *, staged: bool) -> list[Policy]:
        """Does the same as `selecting`, for some of the pod's subjects."""
        policies = [policy for subject in subjects for policy in self.having(subject)]
        if self.lacks_namespace(pod) and pod in self.pods:
            labels = self.pods[pod].labels
            policies += (
                p.presumed() for p in self.denying.values() if p.subject.pods.matches(labels)
            )
        wanted = (policy for policy in policies if staged or not policy.is_staged)
        return sorted(wanted, key=lambda policy: policy.order)

    def _forget_addresses(self, key: PodKey) -> None:
        pod = self._pods.get(key)
        if pod is not None and self.on_departure:
            self.on_departure(pod)
        for address in pod.addresses if pod is not None else ():
            others = tuple(each for each in self._at_address.pop(address) if each != key)
            if others:
                self._at_address[address] = others
