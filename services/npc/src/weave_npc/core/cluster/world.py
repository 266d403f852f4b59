"""All facts and policies together, and which policies select a pod."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Self

from weave_model.prefix import Prefix
from weave_npc.core.cluster.membership import Membership, Move
from weave_npc.core.cluster.overlay_addresses import OverlayAddresses
from weave_npc.core.facts import ISOLATED, OPEN, Labels, Namespace, Node, Pod, PodKey
from weave_npc.core.names.lookups import Allowed, Lookups
from weave_npc.core.policies.policy import (
    Direction,
    Networks,
    PodGroup,
    Policy,
    PolicyRef,
    pod_groups,
)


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
        self._membership = Membership()
        # The addresses of all nodes. None: not collected since their last change.
        self._of_nodes: set[Prefix] | None = None
        # The newest pod comes last.
        self._at_address: dict[Prefix, tuple[PodKey, ...]] = {}
        self._by_subject: dict[PodGroup, tuple[PolicyRef, ...]] = {}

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

    def put_pod(self, pod: Pod) -> list[Move]:
        """Adds or replaces a pod."""
        self._forget_addresses(pod.key)
        for address in pod.addresses:
            self._at_address[address] = (*self._at_address.get(address, ()), pod.key)
        return self._membership.put_pod(pod)

    def remove_pod(self, key: PodKey) -> list[Move]:
        """Removes a pod; an unknown one changes nothing."""
        self._forget_addresses(key)
        return self._membership.remove_pod(key)

    def put_namespace(self, namespace: Namespace) -> list[Move]:
        """Adds or replaces a namespace."""
        return self._membership.put_namespace(namespace)

    def remove_namespace(self, name: str) -> list[Move]:
        """Removes a namespace; an unknown one changes nothing."""
        return self._membership.remove_namespace(name)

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
        # The new groups first: those that stay in use keep their members.
        self._membership.use(pod_groups(policy))
        self.remove_policy(policy.ref)
        self.policies[policy.ref] = policy
        if any(map(policy.denies, Direction)):
            self.denying[policy.ref] = policy
        if policy.names:
            self.naming[policy.ref] = policy
        self._by_subject[policy.subject] = (*self._having(policy.subject), policy.ref)

    def remove_policy(self, ref: PolicyRef) -> None:
        """Removes a policy; an unknown one changes nothing."""
        policy = self.policies.pop(ref, None)
        if policy is None:
            return
        self.denying.pop(ref, None)
        self.naming.pop(ref, None)
        others = tuple(each for each in self._having(policy.subject) if each != ref)
        if others:
            self._by_subject[policy.subject] = others
        else:
            del self._by_subject[policy.subject]
        self._membership.release(pod_groups(policy))

    @property
    def pods(self) -> Mapping[PodKey, Pod]:
        """All pods."""
        return self._membership.pods

    @property
    def namespaces(self) -> Mapping[str, Labels]:
        """The labels of all namespaces."""
        return self._membership.namespaces

    def pods_at(self, address: Prefix) -> Sequence[Pod]:
        """The pods with an address, the newest first. There are two for a moment
        when an address moves."""
        keys = reversed(self._at_address.get(address, ()))
        return [self._membership.pods[key] for key in keys]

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
        return is_missing and bool(self.pod_space.blocks)

    def keep(self, group: PodGroup) -> None:
        """Keeps the members of a group up to date, also without a policy that names it."""
        self._membership.use([group])

    def drop(self, group: PodGroup) -> None:
        """Ends one `keep`."""
        self._membership.release([group])

    def members(self, group: PodGroup) -> Iterable[PodKey]:
        """The pods of a group that a policy names."""
        return self._membership.members(group)

    def is_member(self, pod: PodKey, group: PodGroup) -> bool:
        """Whether a pod belongs to a group that a policy names."""
        return pod in self._membership.members(group)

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
        policies = [
            self.policies[ref]
            for group in self._membership.groups_of(pod)
            for ref in self._having(group)
        ]
        if self.lacks_namespace(pod) and pod in self.pods:
            labels = self.pods[pod].labels
            policies += (
                p.presumed() for p in self.denying.values() if p.subject.pods.matches(labels)
            )
        wanted = (policy for policy in policies if staged or not policy.is_staged)
        return sorted(wanted, key=lambda policy: policy.order)

    def _having(self, subject: PodGroup) -> tuple[PolicyRef, ...]:
        """The policies that select exactly this group."""
        return self._by_subject.get(subject, ())

    def _forget_addresses(self, key: PodKey) -> None:
        pod = self._membership.pods.get(key)
        if pod is not None and self.on_departure:
            self.on_departure(pod)
        for address in pod.addresses if pod is not None else ():
            others = tuple(each for each in self._at_address.pop(address) if each != key)
            if others:
                self._at_address[address] = others
