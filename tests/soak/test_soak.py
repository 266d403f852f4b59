"""A soak run notices what it is there for."""

import pytest

from tests.lab.kubernetes import POLICIES
from tests.lab.policies.test_deny_rules import CLUSTER_POLICIES
from tests.soak.churn import churning
from tests.soak.judge import Labels, Permissions, levels_off
from tests.soak.traffic import MARK
from tests.waiting import wait_until


@pytest.mark.parametrize(
    ("name", "values", "is_level"),
    [
        ("descriptors", [30 + step // 20 for step in range(300)], False),
        ("domain names", range(0, 3000, 10), False),
        ("descriptors", [30] * 299 + [90], True),
        ("memory", [30_000 + 10 * step for step in range(300)], False),
        ("memory", [30_000 + 100 * min(step, 90) for step in range(300)], True),
    ],
)
def test_only_lasting_growth_is_a_leak(name, values, is_level):
    assert levels_off(name, values) == is_level


def test_former_policy_is_excused_only_until_the_cluster_has_settled():
    permissions = Permissions()
    permissions.label("a", Labels("other", 0))
    permissions.label("b", Labels("db", 0))
    permissions.open_only(0)
    permissions.open_only(1)

    assert permissions.may_pass("a", "b")
    assert not permissions.must_pass("a", "b")
    permissions.settle()
    assert not permissions.may_pass("a", "b")


@pytest.mark.lab
@pytest.mark.nightly
def test_lost_policy_fails_the_run():
    with churning("t-soak", 1, {}) as churn:
        churn.cluster.request("DELETE", f"{POLICIES}/only-web", {})
        wait_until(lambda: churn.traffic.forbidden)

        with pytest.raises(AssertionError, match="forbidden"):
            churn.settle()


@pytest.mark.lab
@pytest.mark.nightly
def test_lost_policy_for_domain_names_fails_the_run():
    with churning("t-soak", 1, {}) as churn:
        churn.cluster.request("DELETE", f"{CLUSTER_POLICIES}/sites", {})
        wait_until(lambda: churn.leaving.forbidden)

        with pytest.raises(AssertionError, match=r"example\.com arrived"):
            churn.settle()


@pytest.mark.lab
@pytest.mark.nightly
def test_address_of_a_node_as_source_fails_the_run():
    with (
        pytest.raises(AssertionError, match=r"example\.org arrived from (10\.99|fd)"),
        churning("t-soak", 1, {"WEAVE_EGRESS": ""}),
    ):
        pass


@pytest.mark.lab
@pytest.mark.nightly
def test_plaintext_fails_an_encrypted_run():
    with (
        pytest.raises(AssertionError, match=f"plaintext: .*{MARK.hex()}"),
        churning("t-soak", 1, {"WEAVE_ENCRYPTION": "off"}, encrypted_by="sleeve"),
    ):
        pass
