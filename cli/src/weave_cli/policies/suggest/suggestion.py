"""`policy suggest` without its input and output."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field

from weave_cli.policies.record import words
from weave_cli.policies.record.facts import Facts
from weave_cli.policies.record.joining import POD, UNKNOWN, Joined, Link
from weave_cli.policies.suggest import policy_text
from weave_cli.policies.suggest.drafts import DEFAULT_DENY, Draft, Drafts, stranger
from weave_cli.policies.suggest.needs import ANY_POD, API_TITLE, NODES_TITLE, Advisor, Subnets
from weave_cli.policies.suggest.policies import (
    CLUSTER,
    EGRESS,
    INGRESS,
    WAYS,
    Block,
    Path,
    Policies,
    Policy,
)
from weave_cli.policies.suggest.review import Review
from weave_cli.policies.suggest.rules import Raw
from weave_cli.policies.suggest.verdicts import partial_rules
from weave_cli.policies.suggest.wider import wider
from weave_cli.policies.suggest.workloads import Workloads
from weave_model.workloads import Workload


@dataclass(frozen=True, slots=True)
class Wishes:
    """The options of the command."""

    namespaces: Sequence[str]
    directions: Sequence[str] = tuple(WAYS)
    # That of ClusterNetworkPolicy. Empty: rules have no domain names.
    api_version: str = ""
    default_deny: bool = False
    subnets: Subnets = field(default_factory=Subnets)
    prune: bool = False
    counts: bool = False


@dataclass(slots=True)
class Suggestion:
    """`notes` has the counts of each draft's rules, and `remarks` are for the reader."""

    drafts: list[Draft]
    notes: list[dict[tuple[str, int], str]]
    remarks: list[str]
    # False: a connection with an unknown end has no rule, and no dry run can judge it.
    is_whole: bool

    def text(self, new_of_kind: str = "") -> str:
        """All policies as YAML, or the new ones of a kind. kubectl applies them in this order."""
        found = [
            (draft.result(with_titles=True), notes)
            for draft, notes in zip(self.drafts, self.notes, strict=True)
            if not new_of_kind or (draft.base is None and draft.raw["kind"] == new_of_kind)
        ]
        found.sort(key=lambda each: _order(each[0]))
        return "".join(f"{line}\n" for each in found for line in policy_text.document(*each))


def suggest(
    joined: Joined,
    facts: Facts,
    wishes: Wishes,
    own: Sequence[Policy] = (),
    others: Sequence[Policy] = (),
) -> Suggestion:
    """Adds to the `own` policies. `others` are all further ones that the cluster has."""
    known = Workloads(joined, facts)
    present = Policies(known, [*own, *others])
    advisor = Advisor(joined, facts, present, subnets_of(own, wishes.subnets))
    needs = {each: advisor.needs(each) for each in known if each.namespace in wishes.namespaces}
    names = {str(each) for each in own}
    foreign = Policies(known, [each for each in others if str(each) not in names])

    def completed(start: Sequence[Policy]) -> tuple[Drafts, list[Policy]]:
        made = Drafts(Policies(known, start), foreign, wishes.api_version)
        for workload, listed in needs.items():
            made.complete(workload, listed, wishes.directions)
        for namespace in wishes.namespaces if wishes.default_deny else ():
            made.deny_by_default(namespace, advisor.dns(), wishes.directions)
        return made, [each.parsed() for each in made.listed]

    drafts, parsed = completed(own)
    # A wide rule of a person makes suggestions needless, so it is compared with those without it.
    written = [each for each in own if not each.is_suggested]
    needed = completed([each for each in own if each.is_suggested])[1] if written else parsed
    by_hand = {str(each) for each in written}
    compared = [*written, *(each for each in others if str(each) not in by_hand)]
    dns = {stranger(namespace): advisor.dns() for namespace in wishes.namespaces}
    result = Policies(known, parsed)
    review = Review(result, needs | dns)
    before, after = (Policies(known, [*each, *foreign.listed]) for each in (own, parsed))
    remarks = [
        *review.missing(facts, advisor, wishes.namespaces),
        *_allowed_again(advisor, needs, wishes),
        *partial_rules(before, after, needs),
        *review.ageing(),
        *(
            f"{own} gets addresses in place of names, because {why}."
            for own, why in drafts.nameless.items()
        ),
        *wider(Policies(known, needed), Policies(known, compared), wishes.namespaces),
        *(advisor.about_dns() if EGRESS in wishes.directions else ()),
    ]
    if wishes.default_deny and (opened := _with_new_dns(present, result, advisor, needs)):
        remarks.append(f"--default-deny also allows DNS for {', '.join(opened)}, which had none.")
    for draft, policy in zip(drafts.listed, parsed, strict=True):
        if draft.base and policy.namespace in wishes.namespaces:
            remarks += _unused(draft, policy, review, wishes)
    # After a removal, the positions of the rules are others.
    notes = [
        review.counts(policy) if wishes.counts and not draft.removed else {}
        for draft, policy in zip(drafts.listed, parsed, strict=True)
    ]
    unjudged = (link for link in joined.links if link.connections and not link.is_judged)
    is_whole = not any(_is_lost(result, link) for link in unjudged)
    return Suggestion(drafts.listed, notes, remarks, is_whole)


def subnets_of(policies: Sequence[Policy], given: Subnets) -> Subnets:
    """Without an option, the subnets of an earlier run still count."""

    listed = [each.plain for each in policies if policy_text.TITLES in each.annotations]

    def former(title: str) -> tuple[Block, ...]:
        return tuple({e: None for each in listed for e in policy_text.subnets(each, title)})

    nodes = given.nodes or former(NODES_TITLE)
    # The rule for the API server may have had the subnet of the nodes.
    own = () if given.nodes else tuple(each for each in former(API_TITLE) if each not in nodes)
    return Subnets(nodes, given.control_plane or own)


def _allowed_again(
    advisor: Advisor, workloads: Iterable[Workload], wishes: Wishes
) -> Iterator[str]:
    for own in workloads if EGRESS in wishes.directions else ():
        for link in advisor.links(own, EGRESS):
            if link.connections and advisor.is_allowed_again(link):
                place = words.place(link.destination, link.protocol, link.port)
                yield (
                    f"Allowed again: {own} to {place}, the API server on its own node, "
                    "which the present policies deny. Remove the rule if they are right."
                )


def _with_new_dns(
    before: Policies, after: Policies, advisor: Advisor, workloads: Iterable[Workload]
) -> list[str]:
    def has_dns(policies: Policies, own: Workload) -> bool:
        return any(policies.hits(own, EGRESS, e.who.ends[0], e.port) for e in advisor.dns())

    closed = (each for each in workloads if before.isolating(each, EGRESS))
    return [str(each) for each in closed if has_dns(after, each) and not has_dns(before, each)]


def _is_lost(result: Policies, link: Link) -> bool:
    source, target, port = link.source, link.destination, (link.protocol, link.port)
    if source.kind == UNKNOWN and target.kind == POD:
        return not result.hits(result.known.of(target), INGRESS, ANY_POD, port)
    if source.kind == POD and target.domain:
        return not result.hits(result.known.of(source), EGRESS, target.domain, port)
    return source.kind in (POD, UNKNOWN)


def _unused(draft: Draft, policy: Policy, review: Review, wishes: Wishes) -> Iterator[str]:
    if review.is_idle(policy):
        yield f"Unused: {policy} selects no known pod. Keep it if that is a Job that runs again."
        return
    is_editable = draft.base and draft.base.is_editable
    for path, text in review.unused(policy):
        if path[1] not in wishes.directions:
            continue
        if wishes.prune and _opens_egress(draft, path):
            yield f"Unused, but egress would be open without it; add policyTypes: {text}"
        elif wishes.prune and is_editable:
            draft.removed.add(path)
            yield f"Removed: {text}"
        else:
            yield f"Unused{'' if is_editable else ', in a document with an alias'}: {text}"


def _opens_egress(draft: Draft, path: Path) -> bool:
    """Without `policyTypes`, a NetworkPolicy restricts egress only while it has a rule for it."""
    spec = draft.raw["spec"]
    if draft.raw["kind"] == CLUSTER or spec.get("policyTypes") or path[1:2] != (EGRESS,):
        return False
    # The rules go in their order, so only the last one can be the only one.
    if path[2:] != (len(spec[EGRESS]) - 1,) or draft.added.get(EGRESS):
        return False
    return all(("spec", EGRESS, at) in draft.removed for at in range(len(spec[EGRESS]) - 1))


def _order(raw: Raw) -> tuple[object, ...]:
    """Each policy must be there before another one closes what it allows."""
    metadata = raw["metadata"]
    is_last = metadata["name"].startswith(DEFAULT_DENY)
    return is_last, raw["kind"] != CLUSTER, metadata.get("namespace", ""), metadata["name"]
