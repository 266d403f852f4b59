"""The rules of features, for tests that plan without a router."""

from __future__ import annotations

from weave_router.core.planner.inputs import Share
from weave_router.core.rules.options import FeatureRules
from weave_router.features.deleted_pods.core import rules as deleted_pods
from weave_router.features.host_ports.core import rules as host_ports
from weave_router.features.limits.core import rules as limits
from weave_router.features.migration.core import rules as migration

# Every router has these, whatever its options are.
RULES: tuple[FeatureRules, ...] = (
    migration.addition,
    limits.Rules(),
    host_ports.addition,
    deleted_pods.addition,
)
SHARES = tuple(map(Share, RULES))
