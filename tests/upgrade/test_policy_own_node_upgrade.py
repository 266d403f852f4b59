"""0.4.0 lets an isolated pod reach its node. Its record gives the rules that are needed now."""

import pytest
import yaml

from cli.tests.test_suggest_own_node import add_cache
from tests.lab.kubernetes import POLICIES, pod_object
from tests.lab.policies.test_policy_own_node import (
    API_PORT,
    CACHES,
    KUBELET,
    N1,
    connects,
    resolves,
    running_cluster,
    shut_plainly,
    weave,
)
from tests.lab.record.test_record import records
from tests.lab.spaces import inside
from tests.upgrade import releases
from tests.waiting import wait_until
from weave_cli.policies.record.facts import Facts
from weave_cli.policies.record.joining import join
from weave_cli.policies.suggest.suggestion import Wishes, suggest

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(600)]


@pytest.fixture(scope="module")
def cluster():
    with running_cluster("t-own-old") as made:
        yield made


def test_record_of_the_former_release_gives_the_rules_for_the_own_node(cluster):
    n1 = cluster.lab.node("n1")

    def run(release):
        n1.stop("npc")
        n1.launch("npc", python=release.python)
        wait_until(lambda: "has all policy rules" in weave(n1, "policy", "verify"))

    def needed():
        calls = [connects(space, each, 443) for each in ("10.96.0.1", "fd00:96::1")]
        return {*calls, *(resolves(space, each) for each in CACHES)}

    def recorded():
        return {e.port for e in join(records(cluster), "default").links if e.connections}

    run(releases.built(releases.chosen()))
    shut_plainly(cluster, "app")
    space = inside(cluster.add_pod("n1", "app", "app"))
    wait_until(lambda: needed() == {True} and connects(space, N1[0], KUBELET))
    wait_until(lambda: recorded() == {API_PORT, KUBELET}, state=recorded)
    # Before any query is blocked, the record has nothing about the cache.
    run(releases.WORKING_TREE)
    joined = join(records(cluster), "default")
    assert needed() == {False}

    facts = Facts(node_addresses=set(N1))
    facts.add_pod(pod_object("n1", "app", "app") | {"status": {}})
    facts.add_api_server({"endpoints": [{"addresses": N1}], "ports": [{"port": API_PORT}]})
    add_cache(facts, "-localip", ",".join(CACHES))
    [policy] = yaml.safe_load_all(suggest(joined, facts, Wishes(["default"])).text())
    cluster.request("POST", POLICIES, policy)

    wait_until(lambda: needed() == {True})
    assert not connects(space, N1[0], KUBELET)
