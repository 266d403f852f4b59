"""Explain, drops, flows and dry runs with domain names."""

import json
from types import SimpleNamespace

import pytest

from services.npc.tests.core.clusters import as_flow
from services.npc.tests.fake_connections import alike
from weave.npc.v1 import npc_pb2 as pb
from weave_kubernetes.api import ApiAway
from weave_model.errors import Invalid
from weave_model.prefix import Prefix
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.core.names.in_use import InUse
from weave_npc.core.names.lookups import Asker
from weave_npc.core.verdicts import staged_destinations
from weave_npc.core.verdicts.observation import Amount, Observer, Seen, State
from weave_npc.core.verdicts.staging import Staging, settle
from weave_npc.domain_names import pod_resolvers
from weave_npc.flows.drops import Drops
from weave_npc.kernel.drop_log import Drop
from weave_npc.policies.preview import preview
from weave_npc.service.preview_codec import preview_message
from weave_npc.service.service import NpcService
from weave_policy.cluster_policy import API_VERSION, KIND, parse_cluster_policy
from weave_policy.facts import Namespace, Node, Pod, PodKey
from weave_policy.files.manifests import Document, read_manifests
from weave_policy.policy import Direction

JOB, JOB6, OTHER, FAR, DNS = "10.1.0.2", "fd00::2", "10.1.0.3", "10.2.0.1", "10.2.0.53"
SERVER, SERVER6, PRIVATE = "192.0.2.7", "2001:db8::7", "172.16.0.7"
SERVICE, CACHE = "10.96.0.10", "169.254.20.10"
HTTPS = [{"tcp": {"destinationPort": {"number": 443}}}]
TO_DNS = {"action": "Accept", "to": [{"namespaces": {"matchLabels": {"team": "dns"}}}]}
BY_NAME = "egress allowed by rule 2 of ClusterNetworkPolicy builds, for the name"


def names(*listed):
    return {"action": "Accept", "to": [{"domainNames": list(listed)}], "protocols": HTTPS}


def deny(*networks):
    return {"action": "Deny", "to": [{"networks": list(networks or ("0.0.0.0/0", "::/0"))}]}


USUAL = TO_DNS, names("example.org", "*.example.org"), deny()


def policy(*rules):
    subject = {"namespaces": {"matchLabels": {"team": "ci"}}}
    spec = {"tier": "Admin", "priority": 1, "subject": subject, "egress": list(rules)}
    return {"apiVersion": API_VERSION, "kind": KIND, "metadata": {"name": "builds"}, "spec": spec}


class Scene:
    """`ci/job` and `ci/other` run on this node."""

    def __init__(self):
        self.enforcement = Enforcement()
        self.world = self.enforcement.world
        self.drops = Drops(self.enforcement, None)
        self.cluster = SimpleNamespace(policies=SimpleNamespace(staged={}))
        self.cutter, self.api = SimpleNamespace(involving=None), self
        self.selector = {"app": "core"}
        servers = SimpleNamespace(addresses=tuple(map(Prefix.parse, (SERVICE, CACHE))))
        self.names = SimpleNamespace(servers=servers, listener=object(), problems=[], warnings=list)
        self.names.keeper = SimpleNamespace(in_use=InUse(self.world.lookups, 60))
        self.pod_spec = {}
        self.service = NpcService(self)
        self.enforcement.put_node(Node("n2.example.org", addresses=(Prefix.parse("10.99.0.2"),)))
        for namespace in ("ci", "dns"):
            self.enforcement.put_namespace(Namespace(namespace, {"team": namespace}))
        pods = {"ci/job": (JOB, JOB6), "ci/other": (OTHER,), "ci/far": (FAR,), "dns/core": (DNS,)}
        for name, texts in pods.items():
            key, addresses = PodKey(*name.split("/")), tuple(map(Prefix.parse, texts))
            node = "n1" if texts[0].startswith("10.1.") else "n2"
            self.enforcement.put_pod(Pod(key, {"app": key.name}, addresses, node=node))
            if node == "n1":
                self.enforcement.admit(key, addresses)

    def require_policies(self):
        pass

    async def pages(self, path, read, **options):
        if self.selector is None:
            raise ApiAway("it is down")
        ports = [{"port": 53, "protocol": "UDP", "targetPort": 5353}]
        spec = {"clusterIPs": [SERVICE], "selector": self.selector, "ports": ports}
        spec = self.pod_spec if "/pods" in path else spec
        item = {"metadata": {"namespace": "dns", "name": "kube-dns"}, "spec": spec}
        return read(json.dumps({"metadata": {}, "items": [item]}).encode()).items, ""

    def apply(self, *rules, stage="false"):
        made = settle(parse_cluster_policy(policy(*rules)), stage, Staging.ADMIN).policy
        self.enforcement.put_policy(made)
        self.enforcement.take_change()
        self.cluster.policies.staged = {made.ref: None} if made.is_staged else {}
        lists = frozenset() if made.is_staged else made.names
        for pod in self.enforcement.local_pods().values() if made.names else ():
            self.world.lookups.put_asker(Asker(pod.addresses, lists))

    def look_up(self, name, *addresses, pod=JOB):
        answer = dict.fromkeys(map(Prefix.parse, addresses), 60.0)
        self.world.lookups.learn(Prefix.parse(pod), name, answer)

    def connect(self, address, port=443, direction=None):
        flow = as_flow(JOB6 if ":" in address else JOB, address, "TCP", port)
        self.drops._read(SimpleNamespace(read=lambda: [Drop(direction, flow)]))

    async def explain(self, destination, port=443, source="ci/job"):
        request = pb.ExplainRequest(source=source, destination=destination, port=port)
        return await self.service.Explain(request, None)

    async def staged(self):
        answer = await self.service.ListDrops(pb.ListDropsRequest(destinations=True), None)
        [found] = answer.staged
        listed = {(d.domain or d.other, d.port): d.connections for d in found.destinations}
        return listed, found.left_out

    async def dry_run(self, *rules, running=()):
        manifests = read_manifests([Document("a", json.dumps(policy(*rules)).encode())], "ci")
        return preview_message(await preview(self.world, manifests, running, delete=False), 20, "")


@pytest.fixture
def scene():
    return Scene()


def notes(answer):
    return [each.text for each in answer.notes]


@pytest.mark.parametrize("typed", ["www.example.org", "WWW.Example.org."])
async def test_name_is_judged_before_the_pod_has_looked_it_up(scene, typed):
    scene.apply(*USUAL)

    answer = await scene.explain(typed)

    assert (answer.allowed, answer.destination_address) == (True, "")
    assert answer.directions[0].text == f"{BY_NAME} www.example.org"
    assert "ci/job has no current answer for www.example.org" in notes(answer)[0]


@pytest.mark.parametrize(
    ("name", "port", "nearest"),
    [
        ("example.com", 443, ""),
        ("example.org", 80, "it lists example.org, but allows only TCP 443"),
    ],
)
async def test_denied_name_has_the_rule_and_the_nearest_one(scene, name, port, nearest):
    scene.apply(*USUAL)

    [egress] = (await scene.explain(name, port)).directions

    assert egress.text == "egress denied by rule 3 of ClusterNetworkPolicy builds"
    assert egress.nearest.partition(": ")[2] == nearest


@pytest.mark.parametrize("network", ["172.16.0.0/12", "198.51.100.0/24", "fc00::/7"])
async def test_networks_before_the_name_make_the_verdict_depend_on_the_address(scene, network):
    scene.apply(deny(network), names("example.org"), deny())

    answer = await scene.explain("example.org")

    assert answer.allowed
    assert f"depends on the address. For {network}: egress denied by rule 1" in notes(answer)[0]


async def test_one_denied_address_of_an_answer_denies(scene):
    scene.apply(deny("172.16.0.0/12"), names("example.org"), deny())
    scene.look_up("example.org", SERVER6, PRIVATE)

    answer = await scene.explain("example.org")

    assert (answer.allowed, answer.destination_address) == (False, PRIVATE)
    assert answer.directions[0].nearest.endswith("but an earlier rule decides")
    assert notes(answer) == [
        f"the verdict depends on the address. For {SERVER6}: {BY_NAME} example.org"
    ]


@pytest.mark.parametrize(
    ("rules", "source", "said"),
    [(USUAL, "ci/far", "only node n2 knows"), ([deny()], "ci/job", "its lookups are not read")],
)
async def test_unknown_lookups_are_not_called_missing(scene, rules, source, said):
    scene.apply(*rules)

    [note] = notes(await scene.explain("example.org", source=source))

    assert said in note


@pytest.mark.parametrize("address", [SERVER, SERVER6])
async def test_address_is_allowed_with_its_name_until_the_answer_expires(scene, address):
    scene.apply(*USUAL)
    scene.look_up("example.org", address)

    before = await scene.explain(address)
    scene.world.lookups.expire(61)
    after = await scene.explain(address)

    assert f"-> example.org ({address}) port" in before.connection
    assert before.directions[0].text == f"{BY_NAME} example.org"
    assert after.directions[0].nearest.endswith("the answer of the resolver has expired")
    assert after.notes[0].text.startswith(f"{address} was an address of example.org. It closed at")


async def test_shared_address_is_reported_with_the_name_that_opened_it(scene):
    scene.apply(*USUAL)
    scene.look_up("example.org", SERVER, pod=OTHER)
    scene.look_up("example.com", SERVER)

    answer = await scene.explain("example.com")

    assert answer.directions[0].text == f"{BY_NAME} example.org"


def on_port(rule, port):
    return rule | {"protocols": [{"udp": {"destinationPort": {"number": port}}}]}


@pytest.mark.parametrize(
    ("rule", "has_cache", "expected"),
    [
        (on_port(TO_DNS, 5353), False, []),
        (on_port(TO_DNS, 53), False, [("the Service dns/kube-dns: egress denied by rule 3", True)]),
        (deny(f"{SERVICE}/32") | {"action": "Accept"}, False, [("the Service dns/kube-dns", True)]),
        (TO_DNS, True, []),
    ],
)
async def test_pod_must_reach_a_trusted_resolver(scene, rule, has_cache, expected):
    scene.enforcement.put_node(Node("n1", other_addresses=(Prefix.parse(CACHE),) * has_cache))
    scene.apply(rule, names("example.org"), deny())

    _, *found = (await scene.explain("example.org")).notes

    assert [each.stops for each in found] == [stops for _, stops in expected]
    assert all(part in each.text for each, (part, _) in zip(found, expected, strict=True))


@pytest.mark.parametrize(("destination", "stops"), [("example.org", True), (SERVER, False)])
async def test_untrusted_resolver_of_a_pod_is_named_with_the_value(scene, destination, stops):
    scene.pod_spec = {"dnsPolicy": "None", "dnsConfig": {"nameservers": ["192.0.2.53"]}}
    scene.apply(names("example.org"), deny())

    *others, note = (await scene.explain(destination)).notes

    assert (note.text, note.stops) == ("ci/job asks 192.0.2.53, whose answers open no name", stops)
    assert note.advice.endswith("add 192.0.2.53 to networkPolicy.nameServers")
    assert not any(each.advice for each in others if not each.assumes_no_service)


@pytest.mark.parametrize("selector", [None, {}, {"app": "gone"}])
async def test_unknown_resolver_is_no_fault(scene, selector):
    scene.selector = selector
    scene.apply(names("example.org"), deny())

    _, note = (await scene.explain("example.org")).notes

    assert note.text.startswith("it was not checked whether ci/job may ask")
    assert not note.stops


async def test_without_a_queue_only_known_addresses_work(scene):
    scene.names.listener, scene.names.problems = None, ["no queue"]
    scene.apply(*USUAL)
    scene.look_up("example.org", SERVER)

    known, new = await scene.explain("example.org"), await scene.explain("www.example.org")

    assert [(each.notes[-1].text, each.notes[-1].stops) for each in (known, new)] == [
        ("no queue", False),
        ("no queue", True),
    ]


async def test_name_of_a_service_is_not_called_open(scene):
    scene.apply(*USUAL)
    scene.look_up("example.org", SERVICE)

    assert "policies judge the pods behind it" in notes(await scene.explain("example.org"))[0]


async def test_node_keeps_its_name(scene):
    answer = await scene.explain("n2.example.org")

    assert (answer.domain, answer.destination_address) == ("", "10.99.0.2")


@pytest.mark.parametrize("word", ["10.1.0.300", "*.example.org", "a.b\n", "a..b", "bü.de", "db"])
async def test_other_words_are_refused(scene, word):
    with pytest.raises(Invalid, match="is neither"):
        await scene.explain(word)


async def test_drops_and_flows_have_the_name(scene):
    scene.apply(*USUAL)
    scene.look_up("example.com", SERVER)
    scene.connect(SERVER, direction=Direction.EGRESS)
    observer = Observer(scene.world, scene.enforcement.local_pods(), str)

    [drop] = (await scene.service.ListDrops(pb.ListDropsRequest(), None)).latest
    flow = observer.accepted(Seen(as_flow(JOB, SERVER, "TCP", 443)), State.OPEN, Amount(1))

    assert drop.connection == f"TCP ci/job ({JOB}) -> example.com ({SERVER}) port 443"
    assert drop.domain == flow.destination.domain == "example.com"


async def test_staged_policy_lists_names_until_it_allows_them(scene):
    scene.apply(names("example.org"), deny(), stage="true")
    scene.look_up("example.org", "192.0.2.1")
    scene.look_up("a.example.com", SERVER, SERVER6)
    scene.look_up("b.example.com", SERVER)
    for address in ("192.0.2.1", SERVER, SERVER6, PRIVATE, DNS):
        scene.connect(address)

    before, _ = await scene.staged()
    scene.apply(names("example.org", "a.example.com"), deny(), stage="true")
    after, _ = await scene.staged()

    rest = {("b.example.com", 443): 1, (PRIVATE, 443): 1, ("pods of dns", 443): 1}
    assert (before, after) == ({("a.example.com", 443): 2, **rest}, rest)


async def test_scan_displaces_no_name_of_a_staged_policy(scene, monkeypatch):
    monkeypatch.setattr(staged_destinations, "MAX_DESTINATIONS", 2)
    scene.apply(*USUAL, stage="true")
    scene.look_up("example.com", SERVER)
    for port in range(1, 6):
        scene.connect(PRIVATE, port)
    scene.connect(SERVER)

    listed, left_out = await scene.staged()

    assert (len(listed), listed["example.com", 443], left_out) == (3, 1, 3)


def changes(answer):
    outside = (each for each in answer.differences if "pods of" not in each.destinations)
    return {(d.allowed, d.traffic.partition(" over ")[0], d.destinations) for d in outside}


async def test_dry_run_tells_names_from_the_rest_of_the_outside(scene):
    answer = await scene.dry_run(*USUAL)

    assert {(traffic, to) for _, traffic, to in changes(answer) if "node" not in to} == {
        ("all but TCP 443", "*.example.org, example.org"),
        ("all traffic", "outside (except *.example.org, example.org)"),
    }


@pytest.mark.parametrize(
    ("listed", "expected"),
    [
        (["example.org", "*.example.org", "example.com"], {(True, "TCP 443", "example.com")}),
        (["example.org", "*.example.org", "a.example.org"], set()),
        (["example.org", "*.a.example.org"], {(False, "TCP 443", "*.example.org")}),
    ],
)
async def test_dry_run_reports_added_and_removed_names(scene, listed, expected):
    scene.apply(*USUAL)

    assert changes(await scene.dry_run(TO_DNS, names(*listed), deny())) == expected


async def test_dry_run_ends_only_connections_whose_name_goes(scene):
    scene.apply(*USUAL)
    scene.look_up("example.org", SERVER)
    scene.look_up("www.example.org", PRIVATE)
    running = [alike(JOB, SERVER, 443), alike(JOB, PRIVATE, 443)]

    answer = await scene.dry_run(TO_DNS, names("example.org"), deny(), running=running)

    [ended] = answer.connections
    assert f"www.example.org ({PRIVATE})" in ended.text
    assert not answer.notes


async def test_dry_run_says_that_it_knows_no_lookups_before_the_first_policy(scene):
    answer = await scene.dry_run(*USUAL, running=[alike(JOB, SERVER, 443)])

    assert "stage the policy first" in answer.notes[0]


@pytest.mark.parametrize(("rules", "is_noted"), [((), True), ((TO_DNS,), False)])
async def test_allowed_connection_has_a_note_if_its_source_may_ask_no_resolver(rules, is_noted):
    scene = Scene()
    scene.names = None
    to_app = {"action": "Accept", "to": [{"namespaces": {"matchLabels": {"team": "ci"}}}]}
    to_app["protocols"] = HTTPS
    scene.apply(*rules, to_app, deny())

    told = await scene.explain("ci/other")

    assert told.allowed
    assert ["ci/job may ask no resolver" in each.text for each in told.notes] == [True] * is_noted
    assert not any(each.stops for each in told.notes)


@pytest.mark.parametrize("is_allowed", [False, True])
async def test_cache_on_the_node_counts_as_a_resolver_only_with_a_rule(monkeypatch, is_allowed):
    monkeypatch.setattr(pod_resolvers, "caches", lambda: [Prefix.parse("169.254.20.10")])
    scene = Scene()
    scene.names = None
    to_app = {"action": "Accept", "to": [{"namespaces": {"matchLabels": {"team": "ci"}}}]}
    to_cache = {"action": "Accept", "to": [{"networks": ["169.254.20.10/32"]}]}
    scene.apply(*[to_cache] * is_allowed, to_app | {"protocols": HTTPS}, deny())

    told = await scene.explain("ci/other")

    assert ["169.254.20.10" in each.advice for each in told.notes] == [True] * (not is_allowed)
