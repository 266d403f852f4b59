"""The policies of the cluster, as far as status and Events report them."""

from __future__ import annotations

import asyncio
import logging
from collections import Counter
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from weave_npc.cluster.objects import FoundPolicy, PolicyObject
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.core.verdicts.staging import Staging, settle
from weave_policy.policy import PolicyRef

# Otherwise one tenant could make the status too large to send.
LISTED_OF_A_NAMESPACE, _TEXTS_OF_A_POLICY = 20, 10

log = logging.getLogger(__name__)


class Problem(NamedTuple):
    """Why a policy is not enforced as written."""

    about: PolicyObject
    texts: tuple[str, ...]
    # Only for an object whose kind or version npc does not enforce at all.
    api_version: str = ""
    # It depends on pods, of which other nodes may not know.
    is_futile: bool = False


class Policies:
    """Passes policies on to the enforcement. Remembers those with problems, and staged ones."""

    def __init__(self, enforcement: Enforcement, staging: Staging) -> None:
        self.problems: dict[PolicyRef, Problem] = {}
        self.problems_changed = asyncio.Event()
        self.staged: dict[PolicyRef, PolicyObject] = {}
        # Those with domain names.
        self.naming: dict[PolicyRef, PolicyObject] = {}
        self._enforcement = enforcement
        self._staging = staging
        # Those with the annotation that asks for staging.
        self._asking: dict[PolicyRef, FoundPolicy] = {}
        # Each policy with the problems of its object alone.
        self._written: dict[PolicyRef, Problem] = {}
        self._futile: dict[PolicyRef, tuple[str, ...]] = {}
        enforcement.refusals.on_change = self._report

    def listed_problems(self) -> tuple[dict[PolicyRef, Problem], Counter[str]]:
        """Returns the newest problems of each namespace, and how many more each has."""
        listed, counts = {}, Counter[str]()
        for ref, problem in reversed(self.problems.items()):
            counts[ref.namespace] += 1
            if counts[ref.namespace] <= LISTED_OF_A_NAMESPACE:
                listed[ref] = problem
        return listed, counts - Counter(dict.fromkeys(counts, LISTED_OF_A_NAMESPACE))

    def allow_staging(self, staging: Staging) -> None:
        """Takes a new value of the option."""
        if staging is not self._staging:
            self._staging = staging
            for found in list(self._asking.values()):
                self.put(found)

    def put(self, found: FoundPolicy) -> None:
        """Takes a new or changed policy."""
        ref = found.about.ref
        policy, texts = settle(found.parsed, found.stage, self._staging)
        self._asking.pop(ref, None)
        if found.stage:
            self._asking[ref] = found
        if ref in self._written and self._written[ref].about != found.about:
            # The Event would name the new generation with the findings about the old one.
            self._futile.pop(ref, None)
        if (more := len(texts) - _TEXTS_OF_A_POLICY) > 0:
            texts = (*texts[:_TEXTS_OF_A_POLICY], f"and {more} more")
        self._written[ref] = Problem(found.about, texts)
        self.staged.pop(ref, None)
        if policy.is_staged:
            self.staged[ref] = found.about
        self.naming.pop(ref, None)
        if policy.names:
            self.naming[ref] = found.about
        self._enforcement.put_policy(policy)
        self._report(ref)

    def put_futile(self, found: Mapping[PolicyRef, tuple[str, ...]]) -> None:
        """Takes all policies with parts that cannot work."""
        before = self._futile
        self._futile = {ref: texts for ref, texts in found.items() if ref in self._written}
        for ref in {ref for ref, _ in before.items() ^ self._futile.items()}:
            self._report(ref)

    def put_unenforced(self, found: Iterable[Problem]) -> None:
        """Takes all objects of kinds and versions that npc does not enforce."""
        refs = [ref for ref, problem in self.problems.items() if problem.api_version]
        before = {ref: self.problems.pop(ref) for ref in refs}
        for problem in found:
            ref = problem.about.ref
            self.problems[ref] = problem
            if before.get(ref) != problem:
                log.warning("%s: %s", ref, "; ".join(problem.texts))
                self.problems_changed.set()

    def remove(self, ref: PolicyRef) -> None:
        """Forgets a deleted policy."""
        self.problems.pop(ref, None)
        self.staged.pop(ref, None)
        self.naming.pop(ref, None)
        self._asking.pop(ref, None)
        self._written.pop(ref, None)
        self._futile.pop(ref, None)
        self._enforcement.remove_policy(ref)

    def _report(self, ref: PolicyRef) -> None:
        if (written := self._written.get(ref)) is None:
            return
        known, refusal = self.problems.pop(ref, None), self._enforcement.refusals.problem(ref)
        if texts := (*filter(None, [refusal]), *written.texts, *self._futile.get(ref, ())):
            self.problems[ref] = Problem(written.about, texts, is_futile=ref in self._futile)
            if known is None or known.texts != texts:
                log.warning("%s is not enforced as written: %s", ref, "; ".join(texts))
        if known or texts:
            self.problems_changed.set()
