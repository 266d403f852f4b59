"""The policies of the cluster, as far as status and Events report them."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterable
from typing import NamedTuple

from weave_npc.cluster.objects import FoundPolicy, PolicyObject
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.core.policies.policy import PolicyRef
from weave_npc.core.verdicts.staging import Staging, settle

log = logging.getLogger(__name__)


class Problem(NamedTuple):
    """Why a policy is not enforced as written."""

    about: PolicyObject
    texts: tuple[str, ...]
    # Only for an object whose kind or version npc does not enforce at all.
    api_version: str = ""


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
        known = self.problems.pop(ref, None)
        if texts:
            self.problems[ref] = Problem(found.about, texts)
            if known is None or known.texts != texts:
                log.warning("%s is not enforced as written: %s", ref, "; ".join(texts))
            self.problems_changed.set()
        self.staged.pop(ref, None)
        if policy.is_staged:
            self.staged[ref] = found.about
        self.naming.pop(ref, None)
        if policy.names:
            self.naming[ref] = found.about
        self._enforcement.put_policy(policy)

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
        self._enforcement.remove_policy(ref)
