"""The rules of features, for tests that plan without a router."""

from __future__ import annotations

from weave_router.core.planner.inputs import Share
from weave_router.features.host_ports.core import rules as host_ports
from weave_router.features.limits.core import rules as limits
from weave_router.features.migration.core import rules as migration

# Every router has these, whatever its options are.
RULES = migration.addition, limits.addition, host_ports.addition
SHARES = tuple(map(Share, RULES))
