"""`policy dry-run` and `policy suggest --update` read a file alike, and name a fault's line."""

import json
import re
import sys
import textwrap

import pytest
import yaml

from cli.tests.suggesting import edge, pod
from cli.tests.test_suggest_update import updated
from weave_cli.console.failure import Unusable
from weave_cli.policies import policy_files
from weave_cli.policies.suggest.editing import PolicyFile

POLICY = """\
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: db
spec:
  podSelector:
    matchLabels:
      app: db
  ingress:
    - from:
        - podSelector: {}
      ports:
        - protocol: TCP
          port: 5432
"""
SERVICE = "apiVersion: v1\nkind: Service\nmetadata: {name: db}\n---\n"
DEEP = "[" * 60 + "%s" + "]" * 60
AS_JSON = json.dumps(yaml.safe_load(POLICY), indent=1)


@pytest.fixture
def dry_run(tmp_path):
    def read(text):
        (path := tmp_path / "shop.yaml").write_bytes(text.encode(errors="surrogateescape"))
        return policy_files.read([str(path)])

    return read


@pytest.fixture(params=["dry-run", "update"])
def read(request, dry_run):
    def update(text):
        return PolicyFile("shop.yaml", text.encode(errors="surrogateescape"), "shop")

    return dry_run if request.param == "dry-run" else update


@pytest.mark.parametrize(
    ("old", "new", "line", "cause"),
    [
        *(
            ("NetworkPolicy", kind, 2, "is NetworkPolicy meant")
            for kind in ("NETWORKPOLICY", "networkpolicy", "NetworkPolicies", "netpol", "Policy")
        ),
        ("networking.k8s.io/v1", "extensions/v1beta1", 1, "is not known"),
        ("networking.k8s.io/v1", "k8s.io/v1", 1, "is not known"),
        ("networking.k8s.io/v1", "networking.kubernetes.io/v1", 1, "is not known"),
        ("name: db", "name: DB", 4, "lower case"),
        ("name: db", "name: db\n  namspace: shop", 5, "`namspace`"),
        ("app: db", "app: db\n      debug: on", 9, "put it in quotes"),
        ("app: db", "app: d\udce4", 8, "UTF-8"),
        ("app: db", "app: ääääääääääääääääää\n\x07", 9, "UTF-8"),
        ("podSelector: {}", "podSelector:", 11, "either an ipBlock or selectors"),
        ("podSelector: {}", "domainNames: [a.b]", 11, "`domainNames`"),
        ("podSelector: {}", "ipBlock:\n            cidr: 10.0.0.1", 12, "not a CIDR"),
        ("TCP", "tcp", 13, "'tcp'"),
        ("5432", '"5432"', 14, "remove the quotes"),
        ("5432", "8000-9000", 14, "endPort"),
        ("5432", "70000", 14, "65535"),
        pytest.param("5432", "9" * 5000, 14, "port", id="long number"),
        ("5432", "5432\n          endPort: 80", 15, "endPort 80"),
    ],
)
def test_what_the_api_server_refuses_is_refused_with_its_line(read, old, new, line, cause):
    with pytest.raises(Unusable, match=f"shop.yaml: .*line {line + 4}: .*{cause}"):
        read(SERVICE + POLICY.replace(old, new))


@pytest.mark.parametrize("end", ["\r", "\x85", "\u2028"])
def test_line_end_after_which_kubectl_loses_documents_is_refused(read, end):
    with pytest.raises(Unusable, match=r"line \d: .*save the file with LF or CRLF"):
        read((SERVICE + POLICY).replace("\n", end))


@pytest.mark.timeout(10)
@pytest.mark.parametrize(
    ("text", "cause"),
    [
        (POLICY.replace("\n", "\r"), "line 1: .*LF or CRLF"),
        (POLICY.partition("  ingress")[0] + "  ? ingress\n  : - ports: [{port: 1}]\n", "line 1: "),
    ],
    ids=["CR", "explicit key"],
)
def test_update_does_not_hang(text, cause):
    with pytest.raises(Unusable, match=cause):
        updated(text.encode(), edge(pod("web"), pod("db")))


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        (AS_JSON + "\n" + AS_JSON.replace("5432", '"5432"'), "line 52: .*remove the quotes"),
        (AS_JSON + "\n" + AS_JSON.replace('"TCP",', '"TCP"'), "line 52: Expecting ','"),
        ('{"kind":\n' + "[" * 900 + "]" * 900 + "}", "line 2: more than 100 levels"),
        ('{"kind":\n' + "[" * 900_000, "line 2: "),
        ('{"kind": "a", "b":\n[' + "1," * 2000 + "1]}", "line 2: more than 2,000 values"),
        ('{"kind":"a"}\n' * 1000, "line 667: more than 2,000 values"),
    ],
    ids=["mistake", "syntax", "deep", "deeper", "wide", "many"],
)
def test_json_has_the_limits_and_the_lines_of_yaml(dry_run, monkeypatch, text, cause):
    monkeypatch.setattr("weave_cli.policies.kubernetes_yaml.MAX_VALUES", 2000)

    with pytest.raises(Unusable, match=cause):
        dry_run(text)


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("kind: List\nitems:\n" + textwrap.indent(POLICY, "  "), "line 2: .*a list is needed"),
        (POLICY + "a: &a " + DEEP % "1" + "\nb: " + DEEP % "*a", "line 16: more than 100 levels"),
        (
            "".join(f"%TAG !a{n}! x\n" for n in range(200)) + "---\n" + POLICY,
            "line 101: more than 100 %TAG",
        ),
    ],
    ids=["item without its dash", "deep by aliases", "directives"],
)
def test_odd_structure_is_refused_with_its_line(read, text, cause):
    with pytest.raises(Unusable, match=cause):
        read(text)


def test_json_keeps_its_meaning(dry_run):
    raw = yaml.safe_load(POLICY)
    raw["metadata"]["annotations"] = {"a": '🦆 "[{\\', "b": "on", "c": "1"}

    [found] = dry_run(json.dumps(raw).replace("5432", "5432.0"))

    assert json.loads(found.object) == raw


@pytest.mark.parametrize(
    ("text", "note"),
    [
        (POLICY + "  ingress: []\n", "line 15: a second `ingress` replaces the first"),
        (POLICY + "  policyTypes: [Egress]\n", "line 9: .* no effect, because policyTypes lacks"),
    ],
    ids=["key", "direction"],
)
def test_part_without_an_effect_is_named(read, capsys, text, note):
    read(text)

    assert re.search(note, capsys.readouterr().err)


def test_update_names_the_objects_that_it_leaves_out(capsys):
    foreign = "apiVersion: projectcalico.org/v3\nkind: NetworkPolicy\n---\n"

    file = PolicyFile("shop.yaml", (SERVICE + foreign + POLICY).encode(), "shop")

    assert len(file.policies) == 1
    assert "Service (v1), NetworkPolicy (projectcalico.org/v3)" in capsys.readouterr().err


def test_folder_names_what_it_leaves_out(tmp_path, capsys):
    for name in ("a.yaml", "b.YAML", "c.yaml.txt"):
        (tmp_path / name).write_text(POLICY)
    (tmp_path / "more").mkdir()

    assert len(policy_files.read([str(tmp_path)])) == 1
    assert "b.YAML, c.yaml.txt, more" in capsys.readouterr().err


@pytest.mark.parametrize(
    "text",
    [
        (
            "apiVersion: networking.k8s.io/v1\nkind: NetworkPolicyList\nitems:\n"
            "- metadata: {name: db}\n  spec:\n    podSelector: {matchLabels: {app: db}}\n"
        ),
        "%YAML 1.1\n---\n" + POLICY,
        POLICY.replace("name: db", "name: db\n  annotations: {a: &x b, c: &x d, e: }"),
        POLICY.replace("spec:", "spec:\n  egress:\n  policyTypes:"),
    ],
    ids=["typed list", "directive", "anchor twice", "nulls"],
)
def test_update_takes_what_dry_run_takes(dry_run, text):
    call = edge(pod("web"), pod("db"))

    after = updated(text.encode(), call)

    assert dry_run(after.decode())
    assert b"port: 80" in after
    assert updated(after, call) == after


def _keys(count):
    return "kind: List\n" + "".join(f"k{n}: 1\n" for n in range(count)) + _items(count)


def _items(count):
    policy = "- {apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: p%d}}\n"
    return "items:\n" + "".join(policy % n for n in range(count))


def _documents(count):
    return "".join(f"---\n{POLICY.replace('db', f'db{n}')}" for n in range(count))


def _rules(count):
    return POLICY + "  egress:\n" + "".join(f"  - ports: [port: {n + 1}]\n" for n in range(count))


def _entries(count):
    peers, ports = "{podSelector: {}}," * count, "{port: 80}," * count
    return POLICY + f"    - {{from: [{peers}], ports: [{ports}]}}\n"


@pytest.mark.parametrize("make", [_keys, _documents, _rules, _entries])
def test_steps_of_an_update_grow_as_the_file_does(make):
    def steps(count):
        seen, before = [0], sys.gettrace()

        def trace(*_):
            seen[0] += 1
            return trace

        sys.settrace(trace)
        try:
            calls = edge(pod("web"), pod("db"))
            updated(make(count).encode(), calls, prune=True, directions=["ingress", "egress"])
        finally:
            sys.settrace(before)
        return seen[0]

    assert steps(400) < 4.2 * steps(100)
