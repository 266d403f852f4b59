"""`weave policy dry-run` and kubectl with a real API server get the same files."""

import json

import pytest
import yaml

from tests.k8s import lone_api_server
from tests.k8s.conformance.suites import define_cluster_policies
from weave_cli.console.failure import Unusable
from weave_cli.policies import policy_files
from weave_model.errors import Absent, Invalid
from weave_npc.core.cluster.world import World
from weave_npc.policies.preview import preview
from weave_policy.cluster_policy import parse_cluster_policy
from weave_policy.files.manifests import Document, read_manifests
from weave_policy.network_policy import parse_network_policy

PLAIN = """\
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: db
  namespace: shop
spec:
  podSelector:
    matchLabels:
      app: db
  ingress:
  - from:
    - podSelector: {}
    ports:
    - port: 5432
"""
CLUSTER = """\
apiVersion: policy.networking.k8s.io/v1alpha2
kind: ClusterNetworkPolicy
metadata: {name: all}
spec:
  tier: Admin
  priority: 1
  subject: {namespaces: {}}
  egress:
  - action: Deny
    to: [{networks: [10.0.0.0/8]}]
    protocols: [{tcp: {destinationPort: {number: 80}}}]
"""
NAMES = CLUSTER.replace("Deny", "Accept").replace("networks: [10.0.0.0/8]", "domainNames: [a.b]")
AS_JSON = json.dumps(yaml.safe_load(PLAIN), indent="\t")
OTHER = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: x}\ndata: {separator: =}\n"
ALIASES = "".join(f"a{n + 1}: &a{n + 1} [{f'*a{n},' * 10}]\n" for n in range(9))


def changed(text, old, *news):
    assert old in text
    return {f"{old} -> {new}"[:90]: text.replace(old, new) for new in news}


def each(form, *values):
    return [form.replace("@", value) for value in values]


FILES = {
    "plain": PLAIN,
    "cluster": CLUSTER,
    "utf-16": PLAIN.encode("utf-16"),
    "utf-16, big end": f"\ufeff{PLAIN}".encode("utf-16-be"),
    "mark and CRLF": PLAIN.replace("\n", "\r\n").encode("utf-8-sig"),
    "JSON with tabs": AS_JSON,
    "JSON stream": AS_JSON + AS_JSON.replace('"db"', '"web"'),
    "JSON with a comma too many": AS_JSON.replace("5432", "5432,"),
    "JSON array": f"[{AS_JSON}]",
    "list": f'{{"apiVersion": "v1", "kind": "List", "items": [{AS_JSON}]}}',
    "typed list": "apiVersion: networking.k8s.io/v1\nkind: NetworkPolicyList\n"
    "items: [{metadata: {name: db}, spec: {}}]",
    "other kind": f"---\n# nothing\n---\n{OTHER}--- # next\n{PLAIN}...\n",
    "twice": f"{PLAIN}---\n{PLAIN.replace('5432', '80')}",
    "empty": "",
    "no spec": PLAIN.partition("spec")[0],
    "empty rule": PLAIN + "  -\n",
    "status": PLAIN + "status: {}\n",
    "aliases": f"{PLAIN}a0: &a0 x\n{ALIASES}",
    **changed(PLAIN, "NetworkPolicy", "networkpolicy", "[NetworkPolicy]"),
    **changed(PLAIN, "networking.k8s.io/v1", "networking.k8s.io/v1beta1", "network.k8s.io/v1"),
    **changed(PLAIN, "name: db", "name: DB", "name: a.b", "name: 1", "generateName: db"),
    **changed(
        PLAIN,
        "namespace: shop",
        *("namspace: shop", "namespace: shopp", "namespace:", "creationTimestamp: null"),
        *("labels: {a: 1}", "labels: {a: b c}", "annotations: {A.b/c: ü}", "annotations: {a: no}"),
    ),
    **changed(PLAIN, "  ingress:", "ingress:", "\tingress:", "  Ingress:", "  egress:\n  ingress:"),
    **changed(
        PLAIN, "spec:", *each("spec:\n  policyTypes: [@]", "", "Egress", "egress", "Egress," * 3)
    ),
    **changed(
        PLAIN,
        "app: db",
        *each("app: @", '"*"', "on", "y", "yES", "1.0", "1e3", "1.2.3", "2024-01-01", "''", ""),
        *each("app: @", "!!str 1", "a" * 63, "a" * 64, "büro", "{{ x }}", "a\n      app: b"),
        *("on: a", "1: a", "a.b/c: d", "a/b/c: d", "<<: [{a: b}, {a: c}]", "a: &x b\n      c: *x"),
    ),
    **changed(
        PLAIN,
        "5432",
        *('"5432"', "8000-9000", "0", "65536", "80.0", "80.5", "010", "080", "0x50", "1_0", "1:30"),
        *("", "http", "HTTP", "a--b", "a" * 16, "80\t# web"),
        *each("80\n      @", "endPort: 80", "endPort: 79", "protocol: tcp", "protocol:"),
    ),
    **changed(
        PLAIN,
        "podSelector: {}",
        *("podSelector:", "podSelector: {}\n      namespaceSelector:", "podSelector: {app: web}"),
        *each("ipBlock: {cidr: @}", "10.0.0.1", "10.0.0.1/8", "10.0.0.0/255.0.0.0", "010.0.0.0/8"),
        *each("ipBlock: {cidr: '@'}", "FD00::/8", "::ffff:10.0.0.0/104"),
        *each("ipBlock: {cidr: 10.0.0.0/8, except: [@]}", "10.0.0.0/8", "10.0.0.0/9", "1.0.0.0/9"),
        *each(
            "podSelector: {matchExpressions: [{key: a, operator: @}]}",
            *("In", "Exists", "exists", "In, values: [b]", "In, values: ['*']", "In, values: [1]"),
        ),
    ),
    **changed(CLUSTER, "{name: all}", "{name: all, namespace: shop}", "{name: all, lables: {}}"),
    **changed(CLUSTER, "priority: 1", "priority: 1001", "priority: '1'", "priority: 1\n  ingress:"),
    **changed(
        CLUSTER, "{namespaces: {}}", "{namespaces: }", "{namespaces: {matchLabels: {a: '*'}}}"
    ),
    **changed(CLUSTER, "10.0.0.0/8", "", "10.0.0.1/8", "10.0.0.1", "10.0.0.0/8," * 2),
    **changed(CLUSTER, "networks: [10.0.0.0/8]", "domainNames: [a]", "domainNames: ['*.a.b']"),
    "names": NAMES,
    **changed(
        NAMES,
        "[a.b]",
        *each('["@"]', "A.b", "a.b.", "a.b..", ".a.b", "a..b", "a_b.c", "_a.b", "a-.b", "1.2.3.4"),
        *each('["@"]', "*", "*.a", "*.a.", "*.*.a.b", "*a.b", "a.*.b", "**.a.b", "bü.de", ""),
        *each('["@"]', r"a.b\n", r"\na.b", "a.b ", "a.b:80", "https://a.b", f"{'a' * 300}.b"),
        *("[]", "", "a.b", "[1.2]", "[null]", "[a.b, a.b]", "[a.b, A.b, a.b.]"),
        *("[a.b], networks: [10.0.0.0/8]", "[a.b], networks: ", "[a.b]}, {domainNames: [a.b]"),
    ),
    **{f"{n} names": NAMES.replace("a.b", "".join(f"a.b{i}," for i in range(n))) for n in (25, 26)},
    **changed(NAMES, "Accept", "Deny", "Pass"),
    **changed(NAMES, "Admin", "Baseline"),
    "names in ingress": NAMES.replace("egress", "ingress").replace("to:", "from:"),
    "names and a named port": NAMES.replace(
        "tcp: {destinationPort: {number: 80}}", "destinationNamedPort: a"
    ),
    **changed(CLUSTER, "number: 80", *each("range: {start: 80, end: @}", "80", "81")),
    **changed(
        CLUSTER,
        "{tcp: {destinationPort: {number: 80}}}",
        "",
        "{tcp: {}}",
        "{destinationNamedPort: a}",
    ),
}
PARSERS = {"NetworkPolicy": parse_network_policy, "ClusterNetworkPolicy": parse_cluster_policy}


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with lone_api_server.running(tmp_path_factory.mktemp("api")) as running:
        running.kubectl("create", "namespace", "shop")
        define_cluster_policies(running)
        yield running


def as_stored(server, path):
    """The policies that npc would get, or None and the reason."""
    done = server.kubectl("apply", "--dry-run=server", "-o=json", "-f", path, check=False)
    if done.returncode:
        return None, done.stderr
    found = json.loads(done.stdout)
    objects = [raw for raw in found.get("items", [found]) if raw["kind"] in PARSERS]
    return {(policy := PARSERS[raw["kind"]](raw).policy).ref: policy for raw in objects}, ""


async def as_previewed(path):
    try:
        documents = [Document(d.place, d.object) for d in policy_files.read([str(path)])]
        manifests = read_manifests(documents, "default")
        await preview(
            World.of({"default": {}, "shop": {}}, {}, [], []), manifests, [], delete=False
        )
    except (Unusable, Invalid, Absent) as error:
        return None, str(error)
    return {parsed.policy.ref: parsed.policy for parsed in manifests.policies}, ""


@pytest.mark.parametrize("name", FILES)
@pytest.mark.nightly
async def test_both_refuse_a_file_or_read_the_same_policies(server, tmp_path, name):
    path, content = tmp_path / "policy.yaml", FILES[name]
    path.write_bytes(content if isinstance(content, bytes) else content.encode())

    (ours, our_reason), (theirs, their_reason) = await as_previewed(path), as_stored(server, path)

    assert ours == theirs, our_reason or their_reason
