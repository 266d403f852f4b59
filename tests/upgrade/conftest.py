"""A run builds one former release, so it leaves out the tests that need another one."""

import contextlib

from scripts.former_releases import ReleaseError
from tests.upgrade import releases

OF_7E9261B2 = [
    "test_multicast_rollback.py",
    "test_names_beside_a_release.py",
    "test_node_identity.py",
    "test_sleeve_messages.py",
]

collect_ignore = []
# test_upgrade.py reports a missing commit.
with contextlib.suppress(ReleaseError):
    if not releases.chosen().startswith("7e9261b2"):
        collect_ignore += OF_7E9261B2
    if releases.is_early(releases.chosen()):
        collect_ignore += ["test_names_and_groups.py", "test_large_cluster.py"]
    if not releases.chosen().startswith("c6929a22"):
        collect_ignore += ["test_policy_own_node_upgrade.py"]
