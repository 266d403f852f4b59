"""Packets are the judge: each verdict of each tool is compared with real connections.

`--sim-seeds=N` runs further seeds, and `--sim-seed=N` replays one.
"""

import argparse
import asyncio
import contextlib
import io
import json
import random
import socket
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.lab.spaces import host, inside
from tests.lab.verdicts import programs
from tests.lab.verdicts.programs import REDIRECT, REFUSED, SILENT, TPROXY
from tests.lab.verdicts.scenario import TRIED, USED, scenario
from tests.waiting import wait_until
from weave.diagnosis.v1.diagnosis_pb2 import WhyResponse
from weave_cli.policies import policy
from weave_cli.policies.record import listing
from weave_cli.policies.record.blame import excused
from weave_cli.policies.record.facts import Facts
from weave_cli.policies.record.joining import POD
from weave_cli.policies.suggest.suggestion import Wishes, suggest
from weave_cli.web.access import Access
from weave_cli.web.documents import Follower
from weave_cli.web.drawing import draw
from weave_cli.web.node_source import NodeSource
from weave_cli.web.workloads import matrix
from weave_model import trials

pytestmark = pytest.mark.lab

# A denied trial takes 1.5 s, and a node runs one at a time.
_TRIALS_OF_NODE = 2


def dial(made, calls):
    """What each call gets."""
    with ThreadPoolExecutor(len(calls) or 1) as pool:
        got = pool.map(lambda e: programs.call(made.pods[e.source], e.address, e.port), calls)
        return dict(zip(calls, got, strict=True))


def ask_why(site, made, chance):
    """Some calls of each node, and always one to the port that no program uses."""

    def of_node(calls):
        return {e: site.why(made.pods[e.source], e.address, e.port) for e in calls}

    by_node = defaultdict(list)
    weights = [1 if e.address in made.pods[e.behind[0]].addresses else 4 for e in made.calls]
    tried = chance.choice([each for each in made.calls if each.port == TRIED])
    for call in (tried, *chance.choices(made.calls, weights, k=20)):
        by_node[made.pods[call.source].node.name].append(call)
    with ThreadPoolExecutor() as pool:
        parts = pool.map(of_node, (each[:_TRIALS_OF_NODE] for each in by_node.values()))
        return {call: answer for part in parts for call, answer in part.items()}


class Truth:
    """What real connections have shown."""

    def __init__(self, made):
        self.made = made
        self._got = dial(made, [e for e in made.calls if not self.is_service(e)])

    def is_service(self, call):
        return call.address not in self.made.pods[call.behind[0]].addresses

    def outcomes(self, call):
        """For each pod that the call may reach."""
        pods, family = self.made.pods, ":" in call.address
        direct = (
            call._replace(address=pods[e].addresses[family], behind=(e,)) for e in call.behind
        )
        return [self._got[each] for each in direct]

    def passing(self, source, destination, port):
        """Whether policies let calls between two workloads pass: True, False or both."""
        name = self.made.workload
        return {
            got != SILENT
            for call, got in self._got.items()
            if (name(call.source), name(call.behind[0]), call.port) == (source, destination, port)
        }


def judge_why(truth, call, answer):
    outcomes, made = truth.outcomes(call), truth.made
    works = {each not in (REFUSED, SILENT) for each in outcomes}
    if answer.verdict == WhyResponse.VERDICT_WORKS:
        assert True in works, (call, outcomes, answer)
    elif answer.verdict == WhyResponse.VERDICT_FAILS:
        assert False in works, (call, outcomes, answer)
    else:
        # It may leave open only what a proxy does.
        assert answer.verdict == WhyResponse.VERDICT_NO_FAULT_FOUND, (call, outcomes, answer)
        has_hidden_server = (made.inbound | made.outbound).intersection(call.behind)
        assert call.source in made.outbound or has_hidden_server, (call, outcomes, answer)
        assert set(outcomes) != {SILENT}, (call, outcomes, answer)
        assert any("proxy" in line for line in answer.conclusion), answer


def judge_explain(site, truth, chance):
    for call in truth.made.calls:
        source = truth.made.pods[call.source].addresses[":" in call.address]
        client = chance.choice(list(site.clients.values()))
        text, status = policy.explain(client, source, call.address, str(call.port))
        if truth.is_service(call):
            assert "this verdict ignores Services" in text
        else:
            assert [status == 0] == [each != SILENT for each in truth.outcomes(call)], text


def verdicts(is_allowed, is_partial):
    """As `Truth.passing`."""
    return {True, False} if is_partial else {is_allowed}


def own(made, joined):
    """The links of this scenario. Only pods call, so any other source is a probe."""
    names = set(map(made.workload, made.pods))
    others = (link for link in joined.links if link.source.kind != POD)
    assert not [e for e in others if e.destination.kind != POD or e.destination.name in names]
    joined.links[:] = (link for link in joined.links if link.source.name in names)
    return joined


def counts_of(made, recorded):
    """The calls that have passed the policies, and the blocked ones."""
    found = Counter()
    for call, got in recorded.items():
        ends = made.workload(call.source), made.workload(call.behind[0])
        found[*ends, str(call.port), got == SILENT] += 1
    return found


def judge_flows(truth, joined, facts, recorded):
    options = argparse.Namespace(dropped=False, pod="", output="json")
    with contextlib.redirect_stdout(io.StringIO()) as printed:
        listing.show(joined, facts, options)
    counts = Counter()
    for link in map(json.loads, printed.getvalue().splitlines()):
        ends = link["source"]["name"], link["destination"]["name"]
        counts[*ends, str(link["port"]), False] += link["connections"] + link["unanswered"]
        counts[*ends, str(link["port"]), True] += link["blocked"]
        told = verdicts(link["is_allowed"], link["is_partial"])
        assert told == truth.passing(*ends, link["port"]), link
        assert not link["excuse"], link
    assert +counts == counts_of(truth.made, recorded)


def judge_map(truth, joined, facts, recorded):
    drawing, counts = draw(excused(joined, facts), facts, "default", ()), Counter()
    for arrow in drawing.arrows:
        ends = drawing.boxes[arrow.source].name, drawing.boxes[arrow.destination].name
        for port in arrow.ports:
            number = port.connections + port.unanswered + port.blocked
            counts[*ends, port.port, arrow.is_blocked] += number
            is_denied = any("denied" in each for each in port.reasons)
            told = verdicts(not is_denied, port.is_partial)
            assert told == truth.passing(*ends, int(port.port)), (ends, port)
    assert +counts == counts_of(truth.made, recorded)


async def matrices(node, names):
    access = Access(str(node.layout.run_dir))
    async with access.fast() as fast, asyncio.timeout(30):
        documents = Follower(fast)
        following, source = (
            asyncio.create_task(documents.run()),
            NodeSource(access, fast, documents),
        )
        while {pod.name.removeprefix("default/") for pod in source.pods()} != names:  # noqa: ASYNC110
            await asyncio.sleep(0.01)
        found = {port: await matrix(source, port, ()) for port in (USED, TRIED)}
        following.cancel()
        await asyncio.wait([following])
    return found


def judge_matrix(site, truth, chance):
    node = chance.choice(site.lab.nodes())
    for port, found in asyncio.run(matrices(node, set(truth.made.pods))).items():
        cells = {
            (source.removeprefix("default/"), target.removeprefix("default/")): cell
            for source, row in zip(found.sources, found.rows, strict=True)
            for target, cell in zip(found.destinations, row, strict=True)
        }
        names = set(map(truth.made.workload, truth.made.pods))
        for ends in ((source, target) for source in names for target in names):
            cell = cells[ends]
            # A single pod has no other pod of its workload.
            passing = truth.passing(*ends, port) or {None}
            assert verdicts(cell.is_allowed, cell.is_partial) == passing, (ends, port, cell)
            assert cell.doubt or passing != {None}


def judge_suggestion(site, made, joined, facts, recorded):
    drafts = suggest(excused(joined, facts), facts, Wishes(["default"])).drafts
    specs = [each.result()["spec"] for each in drafts]
    rules = (rule for e in specs for rule in (*e.get("ingress", ()), *e.get("egress", ())))
    assert {port["port"] for rule in rules for port in rule["ports"]} <= {USED, 53}, specs
    site.enforce(specs)
    worked = [call for call, got in recorded.items() if got not in (REFUSED, SILENT)]
    assert SILENT not in dial(made, worked).values(), specs


def test_each_tool_agrees_with_the_packets(site, sim_seed):
    chance = random.Random(sim_seed)
    with scenario(site, chance) as made:
        facts = Facts()
        for name, labels in made.labels.items():
            facts.add_labels("default", name, labels)
        used = [each for each in made.calls if each.port == USED]
        with ThreadPoolExecutor() as pool:
            dialling = pool.submit(dial, made, chance.sample(used, len(used) // 2))
            answers = ask_why(site, made, chance)
        recorded, joined, truth = dialling.result(), own(made, site.record()), Truth(made)

        for call, answer in answers.items():
            judge_why(truth, call, answer)
        judge_explain(site, truth, chance)
        judge_flows(truth, joined, facts, recorded)
        judge_map(truth, joined, facts, recorded)
        judge_matrix(site, truth, chance)
        judge_suggestion(site, made, joined, facts, recorded)


@contextlib.contextmanager
def two_pods(site, name):
    """A client on n1, and a server on n2."""
    site.enforce([])
    wanted = {f"{name}-{end}": (node, {"app": end}) for end, node in (("a", "n1"), ("b", "n2"))}
    with site.pods(wanted) as pods, programs.server(pods[f"{name}-b"], USED):
        yield pods.values()


def links_of(site, pod):
    found = (e for e in site.record().links if pod.name in (e.source.name, e.destination.name))
    return {e.port: (e.connections, e.blocked, e.unanswered) for e in found}


@pytest.mark.parametrize(("way", "family"), [(REDIRECT, 0), (TPROXY, 1)])
def test_why_names_the_rule_behind_a_proxy(site, way, family):
    rule = f"type filter hook forward priority 0; tcp dport {USED} drop;"
    with two_pods(site, way) as (client, server), programs.sidecar(client, way):
        host(server.node).run("nft", f"table inet wall {{ chain f {{ {rule} }}; }}")
        try:
            answer = site.why(client, server.addresses[family], USED)
        finally:
            host(server.node).run("nft", "delete table inet wall")

        assert "chain inet wall f of n2 drops the packet" in answer.conclusion[0], answer
        assert links_of(site, client) == {}


@pytest.mark.parametrize("way", [REDIRECT, TPROXY])
def test_answer_of_a_proxy_in_the_destination_is_no_proof(site, way):
    with two_pods(site, f"in-{way}") as (client, server), programs.sidecar(server, inbound=way):
        answer = site.why(client, server.address, USED)

    assert answer.verdict == WhyResponse.VERDICT_NO_FAULT_FOUND, answer
    assert any("proxy" in line for line in answer.conclusion), answer


def test_datagrams_and_pings_of_why_enter_no_record(site):
    with two_pods(site, "quiet") as (client, server):
        for address in server.addresses:
            site.why(client, address, "53/UDP")
            site.why(client, address, "53/UDP", live=True)
            assert site.why(client, address, "").verdict == WhyResponse.VERDICT_WORKS

        assert links_of(site, client) == {}


def test_pod_cannot_hide_a_connection_with_the_tag_of_trials(site):
    tags = f"ip id set {trials.TAG}; meta nfproto ipv6 @nh,16,16 set {trials.TAG};"
    with two_pods(site, "tagged") as (client, server):
        chain = f"chain out {{ type filter hook output priority 0; {tags} }};"
        inside(client).run("nft", f"table inet tags {{ {chain} }}")
        site.enforce([{"podSelector": {}, "ingress": [{"ports": [{"port": USED}]}]}])

        for address in server.addresses:
            assert [programs.call(client, address, e) for e in (USED, TRIED)] == [
                server.name,
                SILENT,
            ]

        assert links_of(site, client) == {USED: (2, 0, 0), TRIED: (0, 2, 0)}
        # The node of the server has counted them itself.
        there = site.clients["n2"].record().edges
        assert sum(edge.answered for edge in there if edge.source.name == client.name) == 2


def test_dns_cache_counts_the_pod_but_not_its_trials(site):
    """The pod also gives its packets the priority of untracked trials."""
    hooks = "prerouting priority raw; th dport", "output priority raw; th sport"
    chains = (f"chain c{at} {{ type filter hook {e} 53 notrack; }};" for at, e in enumerate(hooks))
    forged = f"type filter hook output priority 0; meta priority set {trials.PRIORITY:#x};"
    with two_pods(site, "cached") as (client, _):
        node, address = host(client.node), client.node.address
        node.run("nft", f"table ip cache {{ {' '.join(chains)} }}")
        inside(client).run("nft", f"table ip forged {{ chain out {{ {forged} }}; }}")
        try:
            with node.call(lambda: socket.create_server((address, 53))):
                assert site.why(client, address, 53).steps
                assert links_of(site, client) == {}
                inside(client).call(lambda: socket.create_connection((address, 53), 5).close())
                assert links_of(site, client) == {53: (1, 0, 0)}
        finally:
            node.run("nft", "delete table ip cache")


def test_late_answer_gets_no_rule(site):
    with two_pods(site, "late") as (client, server):
        site.enforce([{"podSelector": {"matchLabels": {"app": "a"}}}])
        command = f"echo | socat -u - UDP:{client.address}:34753,sourceport=53"
        inside(server).run("sh", "-c", command)

        def listed():
            return client.node.exec(["weave", "flows", "--dropped", f"--pod=default/{client.name}"])

        wait_until(lambda: "late answer" in listed().stdout)
        assert "policy allow" not in listed().stderr
