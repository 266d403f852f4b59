"""From real blocked calls to their causes and remedies, and the dry run of a pipeline."""

import json

import pytest

from tests.lab import chart_values
from tests.lab.kubernetes import cluster_with_npc
from tests.lab.record.test_record import PORT, call, expect, known_everywhere, serving, turn
from tests.lab.spaces import inside
from tests.waiting import wait_until
from weave_cli.policies.record import blame

pytestmark = pytest.mark.lab

ALLOW = "kubectl weave policy allow "


@pytest.fixture(scope="module")
def site():
    """Only `web` may reach `db`."""
    with cluster_with_npc("t-blocked", 2, chart_values.VARIABLES, chart_values.put) as made:
        yield made


@pytest.fixture(scope="module")
def db(site):
    made = site.add_pod("n2", "db", "db")
    with serving(inside(made)):
        yield made


def weave(pod, words, stdin=None):
    return pod.node.exec(["weave", *words.split()], stdin=stdin)


def test_blocked_call_has_its_remedy_until_a_policy_allows_it(site, db):
    turn(site, "default")
    guest = site.add_pod("n1", "guest", "guest")
    known_everywhere(site, guest, db)
    assert call(guest, db.address, [PORT], 0.2) == {"TimeoutError": 1}
    expect(site, "guest", {f"default/db:{PORT}": (0, 1, 0)})
    questions = "flows --dropped", "flows --dropped --since=1h"

    line = f"{ALLOW}default/guest default/db {PORT}\n"
    assert [weave(db, each).stderr.count(line) for each in questions] == [1, 1]
    assert weave(guest, f"why default/guest default/db {PORT}").stdout.endswith(line)

    site.relabel(guest, "web")
    wait_until(lambda: weave(db, f"policy explain default/guest default/db {PORT}").returncode == 0)
    for done in (weave(db, each) for each in questions):
        assert (blame.ALLOWED_NOW in done.stdout, ALLOW in done.stderr) == (True, False)


def test_call_to_an_address_or_a_service_without_a_pod_has_no_remedy(site, db):
    turn(site, "default")
    late = site.add_pod("n1", "late", "late")
    egress = {"policyTypes": ["Egress"], "egress": [{"ports": [{"port": 53}]}]}
    site.put_policy("late", {"podSelector": {"matchLabels": {"app": "late"}}} | egress)
    unused = f"{db.address.rpartition('.')[0]}.99"
    wait_until(lambda: weave(late, "policy explain default/late outside 80").returncode == 1)

    assert call(late, unused, [PORT], 0.2) == {"TimeoutError": 1}

    for words in ("flows --dropped --pod=default/late", "flows --dropped --since=1h"):
        wait_until(lambda words=words: blame.NO_POD in weave(late, words).stdout)
        assert ALLOW not in weave(late, words).stderr

    service = {"metadata": {"namespace": "default", "name": "empty"}}
    service["spec"] = {"clusterIPs": ["10.96.0.10"], "ports": [{"port": 80}]}
    site.request("POST", "/api/v1/namespaces/default/services", service)
    assert call(late, "10.96.0.10", [80], 0.2) == {"TimeoutError": 1}
    words = "flows --dropped --pod=default/late"
    wait_until(lambda: "Service default/empty had no ready pod" in weave(late, words).stdout)
    assert ALLOW not in weave(late, words).stderr


def test_dry_run_fails_only_for_a_recorded_call(site, db):
    def dry_run(port):
        spec = {"podSelector": {"matchLabels": {"app": "db"}}}
        spec["ingress"] = [{"ports": [{"port": port}]}]
        kind = {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy"}
        policy = json.dumps(kind | {"metadata": {"name": "only-web"}, "spec": spec})
        return weave(db, "policy dry-run --recorded -", policy)

    turn(site, "default")
    web = site.add_pod("n1", "web", "web")
    known_everywhere(site, web, db)
    assert call(web, db.address, [PORT] * 3) == {"connected": 3}
    expect(site, "web", {f"default/db:{PORT}": (3, 0, 0)})

    harmless, harmful = dry_run(PORT), dry_run(PORT + 1)
    turn(site, "other")
    unknown = dry_run(PORT)

    assert (harmless.returncode, harmless.stdout) == (0, ""), harmless.stderr
    assert harmful.returncode == 1
    assert harmful.stdout.startswith("this would have blocked 3 connections from default/web to")
    assert (unknown.returncode, "recording is off for default" in unknown.stderr) == (2, True)
