"""Waits for the routes of a block that has just changed its owner."""

from tests.waiting import wait_until
from weave_lab import traffic

# An ADD does not wait until the other nodes have heard of its block. This limit is below the time
# after which peers claim space without an owner, so such a repair fails the test.
_SPREAD_S = 10.0


def wait_until_routed(pods):
    """Fails unless all these pods soon reach each other."""
    wait_until(
        lambda: not traffic.unreachable_pairs(pods),
        _SPREAD_S,
        state=lambda: [(one.name, other.name) for one, other in traffic.unreachable_pairs(pods)],
    )
