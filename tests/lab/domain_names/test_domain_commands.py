"""The commands that take and show domain names, with real lookups and connections."""

import contextlib
import json
import socket

import dns.name
import pytest

from tests.lab.domain_names import domains
from tests.lab.domain_names.domains import PORT, SERVICE, SERVICE6, connects, is_closed, look_up
from tests.lab.faults.scene import request
from tests.lab.lab_agents import LabAgents
from tests.waiting import wait_until
from weave_cli.cluster.status import summaries

pytestmark = pytest.mark.lab

NAMES = ["example.org", "*.example.org"]
BY_NAME = "egress allowed by rule 2 of ClusterNetworkPolicy job, for the name"


@pytest.fixture(scope="module")
def site():
    with domains.site_with_resolvers("t-domain-commands", WEAVE_NAME_SERVERS="default/dns") as made:
        spec = {"clusterIPs": [SERVICE, SERVICE6], "selector": {"app": "dns"}}
        service = {"metadata": {"namespace": "default", "name": "dns"}, "spec": spec}
        request(made.node, "DELETE", "/api/v1/namespaces/kube-system/services/kube-dns")
        request(made.node, "POST", "/api/v1/namespaces/default/services", service)
        made.allow("job", NAMES)
        made.allow("trial", NAMES, is_staged=True)
        yield made


@pytest.fixture(scope="module")
def job(site):
    pod = site.add_pod("job")
    for resolver in (SERVICE, SERVICE6):
        wait_until(lambda: is_answered(site, pod, resolver))  # noqa: B023
    return pod


def is_answered(site, pod, resolver):
    with contextlib.suppress(OSError):
        return look_up(pod, site.name("other.test")[0], resolver)
    return False


def looked_up(site, pod, domain, version=4):
    """A new name and its address."""
    asked, [address] = site.name(domain, version)
    look_up(pod, asked)
    return dns.name.from_wire(asked, 12)[0].to_text(omit_final_dot=True), address


def run(node, *words):
    done = node.exec(["weave", *map(str, words)])
    print("$ weave", *words, f"\n{done.stdout}{done.stderr}")
    return done.returncode, done.stdout


@pytest.mark.parametrize("version", [4, 6])
def test_allowed_name_is_explained_tried_and_listed(site, job, version):
    name, address = looked_up(site, job, "example.org", version)
    source = f"default/{job.name}"

    explained = [run(site.node, "policy", "explain", source, to, PORT) for to in (name, address)]
    status, why = run(site.node, "why", source, name, PORT)

    assert explained[0] == explained[1]
    assert explained[0][1].splitlines()[1:] == [f"  {BY_NAME} {name}"]
    assert status == 0
    assert f"of {name} ({address}) accepts a connection" in why


def test_open_connection_has_its_name(site, job):
    name, address = looked_up(site, job, "example.org")

    with domains.open_socket(job, address, socket.SOCK_STREAM) as connection:
        connection.connect((address, PORT))
        _, text = run(site.node, "flows")

    [line] = (each for each in text.splitlines() if f"{name} ({address}):{PORT}" in each)
    assert line.endswith(f"{BY_NAME} {name}")


def test_name_without_a_lookup_is_judged_and_not_tried(site, job):
    run(site.node, "policy", "explain", f"default/{job.name}", "www.example.org", PORT)
    status, why = run(site.node, "why", f"default/{job.name}", "www.example.org", PORT)

    assert status == 0
    assert "has no current answer for www.example.org" in why
    assert "Not decided: no connection was tried" in why


def test_denied_name_is_in_why_drops_and_flows(site, job):
    name, address = looked_up(site, job, "example.com")
    assert is_closed(job, address)

    status, why = run(site.node, "why", f"default/{job.name}", name, PORT)
    drops, flows = run(site.node, "policy", "drops")[1], run(site.node, "flows", "-ojson")[1]

    assert status == 1
    assert "fails: egress denied by rule 3 of ClusterNetworkPolicy job" in why
    assert f"-> {name} ({address}) port {PORT}" in drops
    assert name in [json.loads(each)["destination"].get("domain") for each in flows.splitlines()]


def test_hostile_name_reaches_no_output(site, job):
    _, address = looked_up(site, job, r"\027[2J\010<b>.example.com")
    assert is_closed(job, address)

    wait_until(lambda: address in site.weave("policy", "drops"))

    told = site.weave("policy", "drops") + site.weave("flows", "-ojson")
    assert "<b>" not in told
    assert "[2" not in told


def test_pod_that_may_not_ask_the_resolver_is_told_so(site):
    pods = {"namespaceSelector": {}, "podSelector": {"matchLabels": {"app": "mute"}}}
    egress = [
        {"action": "Accept", "to": [{"domainNames": NAMES}]},
        {"action": "Deny", "to": [{"networks": ["0.0.0.0/0", "::/0"]}]},
    ]
    spec = {"tier": "Admin", "priority": 1, "subject": {"pods": pods}, "egress": egress}
    request(site.node, "POST", domains.POLICIES, {"metadata": {"name": "mute"}, "spec": spec})
    question = f"default/{site.add_pod('mute').name}", "example.org", PORT

    for verb in (["policy", "explain"], ["why"]):
        status, text = run(site.node, *verb, *question)

        assert status == 1
        assert "may not ask the trusted resolver at the Service default/dns" in text


def test_plugin_reports_a_resolver_that_is_gone(site, job):
    def problems():
        found = summaries(LabAgents(site.cluster.lab))["n1"].problems
        return [each for each in found if each.startswith("npc: domain names")]

    assert not problems()
    site.restart_npc(WEAVE_NAME_SERVERS="default/gone")
    try:
        wait_until(problems)
        status, text = run(site.node, "why", f"default/{job.name}", "new.example.org", PORT)

        assert "there is no Service default/gone" in problems()[0]
        assert status == 1
        assert "there is no Service default/gone" in text
    finally:
        site.restart_npc()


def test_allow_list_is_written_from_what_a_staged_policy_lists(site, job):
    pod = site.add_pod("trial")
    wanted = [looked_up(site, pod, "example.com", version) for version in (4, 6)]
    for _, address in (looked_up(site, pod, "example.org"), *wanted):
        assert connects(pod, address)

    def listed():
        [policy] = json.loads(site.weave("policy", "staged", "-ojson"))
        return [each["domain"] or each["other"] for each in policy["destinations"]]

    wait_until(lambda: listed() == [name for name, _ in wanted], state=listed)
    run(site.node, "policy", "staged")
    site.allow("trial", [*NAMES, *listed()], method="PUT", is_staged=True)

    wait_until(lambda: not listed())
