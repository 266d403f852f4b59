"""Adds to the policies that exist whatever they lack. It changes no rule that is there."""

from __future__ import annotations

import copy
import itertools
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field

from weave_cli.policies.suggest import policy_text
from weave_cli.policies.suggest.needs import Need
from weave_cli.policies.suggest.policies import (
    CLUSTER,
    DENY,
    EGRESS,
    PASS,
    PLAIN,
    PREFIX,
    STAGE,
    WAYS,
    End,
    Hit,
    Path,
    Policies,
    Policy,
    subject_of,
    value_at,
    with_example,
)
from weave_cli.policies.suggest.rules import (
    LAST_PRIORITY,
    MOST_ENTRIES,
    NewRule,
    Raw,
    can_name,
    empty_name_policy,
    empty_policy,
    name_rules,
    plain_rules,
)
from weave_cli.policies.suggest.selectors import Selector
from weave_model.workloads import Workload
from weave_policy.policy import Names, Networks

DEFAULT_DENY = f"{PREFIX}default-deny"
_LONGEST_NAME = 160


@dataclass(slots=True)
class Draft:
    """A policy with its changes. `base` is None for a new one."""

    raw: Raw
    base: Policy | None = None
    added: dict[str, list[NewRule]] = field(default_factory=dict)
    # Entries of lists.
    removed: set[Path] = field(default_factory=set)

    @property
    def new_types(self) -> list[str]:
        """The entries that `policyTypes` gains."""
        had = self.base.directions if self.base else ()
        return [e.title() for e in self.added if e not in had and self.raw["kind"] == PLAIN]

    def parsed(self) -> Policy:
        """Returns the result as a policy."""
        if self.base and not self.added and not self.removed:
            return self.base
        return Policy(self.result(), self.base.namespace if self.base else "")

    def result(self, *, with_titles: bool = False) -> Raw:
        """With titles, an annotation keeps the comments of the added rules."""
        raw = copy.deepcopy(self.raw) if self.added or self.removed else self.raw
        if self.new_types:
            raw["spec"]["policyTypes"] += self.new_types
        for direction, rules in self.added.items():
            listed = raw["spec"].get(direction) or []
            raw["spec"][direction] = listed + [copy.deepcopy(each.raw) for each in rules]
            if with_titles:
                policy_text.keep_titles(raw, rules)
        for path in sorted(self.removed, reverse=True):
            del value_at(raw, path[:-1])[path[-1]]
        return raw


def stranger(namespace: str) -> Workload:
    """Stands for the next workload of a namespace."""
    return Workload(namespace, "", "")


def allowing(
    policies: Policies, own: Workload, need: Need, end: End, *, by_name: bool = False
) -> list[Hit]:
    """A single address does not count beside its name, or `by_name`."""
    hits = policies.hits(own, need.direction, end, need.port)
    named = _naming(policies, own, need)
    return named + [hit for hit in hits if not ((named or by_name) and is_single(hit))]


def _naming(policies: Policies, own: Workload, need: Need) -> list[Hit]:
    found = policies.hits(own, EGRESS, need.who.title, need.port) if can_name(need) else []
    return [hit for hit in found if isinstance(hit.rule.peers[hit.peer], Names)]


def is_single(hit: Hit) -> bool:
    """Whether its peer is one address."""
    peer = hit.rule.peers[hit.peer]
    return isinstance(peer, Networks) and peer.listed[0].is_host


class Drafts:
    """`own` are the policies to add to, and `others` the further ones of the cluster.

    With `api_version`, that of ClusterNetworkPolicy, rules have domain names.
    """

    def __init__(self, own: Policies, others: Policies, api_version: str = "") -> None:
        self._own, self._others, self._api_version = own, others, api_version
        self._known = own.known
        self._of = {each: Draft(dict(each.raw), each) for each in own.listed}
        self._taken = {(e.kind, e.namespace, e.name) for e in (*own.listed, *others.listed)}
        plain = [each for each in own.listed if each.kind == PLAIN]
        self._is_staged = bool(plain) and all(e.annotations.get(STAGE) == "true" for e in plain)
        self.listed = list(self._of.values())
        # Those that get addresses in place of names, each with the cause.
        self.nameless: dict[Workload, str] = {}

    def deny_by_default(self, namespace: str, dns: Sequence[Need], ways: Collection[str]) -> None:
        """The other new policies keep their rules for DNS, because kubectl applies this last."""
        own, everything = stranger(namespace), Selector(())
        whole = [
            e for e in self._own.selecting(own) if e.subject == subject_of(namespace, everything)
        ]
        self._add(Policies(self._known, whole), own, everything, DEFAULT_DENY, dns, ways)

    def complete(self, own: Workload, needs: Sequence[Need], ways: Collection[str]) -> None:
        """Afterwards the workload is isolated in these directions, and has what it needs."""
        name = f"{PREFIX}{own.name[:_LONGEST_NAME].strip('-.')}"
        self._add(self._own, own, self._known.selectors.of(own), name, needs, ways)

    def by_name(self, own: Workload, need: Need) -> bool:
        """Whether a new rule for it has a domain name."""
        if not (self._api_version and can_name(need)):
            return False
        ends = with_example(need.who.ends)
        for policy in (each for each in self._others.selecting(own) if each.is_admin):
            denies = any((e.direction, e.action) == (EGRESS, DENY) for e in policy.rules)
            hits = (
                e for end in ends for e in policy.hits(self._known, own, EGRESS, end, need.port)
            )
            # The order of policies with the same priority is not defined.
            if policy.priority >= LAST_PRIORITY and denies:
                self.nameless[own] = (
                    f"{policy} denies at priority {LAST_PRIORITY}, which rules for names have, too"
                )
            elif any(hit.rule.action == PASS for hit in hits):
                self.nameless[own] = f"a Pass rule of {policy} skips the rules for names"
        return own not in self.nameless

    def _add(
        self,
        present: Policies,
        own: Workload,
        selector: Selector,
        name: str,
        needs: Iterable[Need],
        ways: Collection[str],
    ) -> None:
        plain, named = {each: list[Need]() for each in WAYS if each in ways}, list[Need]()
        is_closed = {each: present.isolating(own, each) for each in plain}
        # A new policy closes all of its pods, so a rule for only some of them is not enough.
        whole = (
            Policies(self._known, present.selecting_all(own))
            if not all(is_closed.values())
            else present
        )
        # Many links have the same need.
        for need in dict.fromkeys(each._replace(link=None) for each in needs):
            if need.obstacle or need.direction not in ways:
                continue
            if _naming(self._others, own, need):
                continue
            by_name = self.by_name(own, need)
            base = present if is_closed[need.direction] else whole
            ends = (e for e in need.who.ends if not allowing(base, own, need, e, by_name=by_name))
            if lacking := tuple(ends):
                rest = need._replace(who=need.who._replace(ends=lacking))
                if by_name:
                    named.append(rest)
                elif not isinstance(lacking[0], str):
                    plain[need.direction].append(rest)
        homes = self._homes(own, selector, PLAIN)
        for direction, lacks in plain.items():
            if lacks or not is_closed[direction]:
                fitting = [each for each in homes if _takes(each, direction)]
                if not fitting:
                    fitting = [self._new(own, selector, name, PLAIN)]
                    homes += fitting
                # Workloads with the same selector share a policy.
                added = fitting[0].added.setdefault(direction, [])
                had = set(map(repr, added))
                added += [
                    e for e in plain_rules(self._known, own.namespace, lacks) if repr(e) not in had
                ]
        name = name.replace(PREFIX, f"{PREFIX}{own.namespace}.", 1)
        homes = self._homes(own, selector, CLUSTER) if named else []
        for rule in name_rules(named):
            homes = [each for each in homes if _size(each) < MOST_ENTRIES]
            homes = homes or [self._new(own, selector, name, CLUSTER)]
            homes[0].added.setdefault(EGRESS, []).append(rule)

    def _homes(self, own: Workload, selector: Selector, kind: str) -> list[Draft]:
        """A rule in a policy of several workloads would open more than is needed."""
        subject = subject_of(own.namespace, selector)
        return [
            self._of[policy]
            for policy in sorted(self._own.selecting(own), key=lambda e: not e.is_suggested)
            if policy.is_editable and policy.kind == kind
            if kind == PLAIN or (policy.is_admin and policy.priority == LAST_PRIORITY)
            if policy.subject == subject and not policy.is_for_one_call
        ]

    def _new(self, own: Workload, selector: Selector, name: str, kind: str) -> Draft:
        names = itertools.chain([name], (f"{name}.{number}" for number in itertools.count(2)))
        name = next(each for each in names if (kind, own.namespace, each) not in self._taken)
        self._taken.add((kind, own.namespace, name))
        if kind == CLUSTER:
            raw = empty_name_policy(own.namespace, name, selector, self._api_version)
        else:
            raw = empty_policy(own.namespace, name, selector)
            if self._is_staged:
                raw["metadata"]["annotations"] = {STAGE: "true"}
        self.listed.append(Draft(raw))
        return self.listed[-1]


def _takes(draft: Draft, direction: str) -> bool:
    if draft.base is None or direction in draft.base.directions:
        return bool(draft.raw.get("spec"))
    # Rules of a direction that `policyTypes` lacks would begin to count.
    spec = draft.raw.get("spec") or {}
    return draft.base.is_suggested and bool(spec.get("policyTypes")) and not spec.get(direction)


def _size(draft: Draft) -> int:
    return len(draft.raw["spec"].get(EGRESS) or ()) + len(draft.added.get(EGRESS, ()))
