"""`policy suggest --update` adds rules to a file as people save it, and keeps all else."""

import codecs
import difflib

import pytest
import yaml

from cli.tests.suggesting import (
    VERSION,
    add_dns,
    allows,
    applied,
    edge,
    made,
    outside,
    pod,
    shop,
    text_of,
)
from weave_cli.console.failure import Unusable
from weave_cli.policies.suggest.editing import PolicyFile
from weave_model.workloads import JOB_NAME

WEB, DB, CART = map(pod, ("web", "db", "cart"))
HEAD = """\
# Reviewed by the team in März
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: { name: db }
"""
SPECS = {
    "block": """\
spec:
    podSelector: { matchLabels: { app: db } }
    ingress:
    # the shop
    -   from:
        - podSelector:
            matchLabels: {app: "web"}   # since 2019
        ports: [ {port: 80},   # http
                 {port: 81} ]

    # the old office
    -
      from:
        - ipBlock:
            cidr: 203.0.113.0/24  # ask first
    # about the types
    policyTypes: [Ingress]
""",
    "flow": """\
spec: {podSelector: {matchLabels: {app: db}}, ingress: [  # the shop
  {from: [{ipBlock: {cidr: 203.0.113.0/24}}]},  # ask first
  {from: [{podSelector: {matchLabels: {app: web}}}], ports: [{port: 81}, {port: 80}]}, ]}
""",
    "empty": "spec:\n  podSelector: {matchLabels: {app: db}}\n  ingress: []  # ask first\n",
    "null": "spec:\n  ingress:   # ask first\n  podSelector: {matchLabels: {app: db}}\n",
    "no key": "spec:\n  podSelector:\n    matchLabels:\n      app: db # ask first\n# the end\n",
    "flow without the key": "spec: {podSelector: {matchLabels: {app: db}}}  # ask first\n",
}


def updated(data, *edges, facts=None, **wishes):
    wishes.setdefault("directions", ["ingress"])
    file = PolicyFile("shop.yaml", data, "shop")
    return file.changed(made(facts or shop(), *edges, own=file.policies, **wishes))


def in_shop(data):
    return data.decode().replace("{ name: db }", "{name: db, namespace: shop}")


def comments(text):
    return [line[line.index("#") :] for line in text.splitlines() if "#" in line]


@pytest.mark.parametrize("layout", SPECS)
def test_update_adds_to_the_policy_of_a_person_and_then_changes_nothing(layout):
    before, calls = (HEAD + SPECS[layout]).encode(), (edge(WEB, DB), edge(CART, DB, 82))

    after = updated(before, *calls)

    text = in_shop(after)
    assert [each.name for each in applied(text)] == ["db", "suggested-cart", "suggested-web"]
    assert [allows(text, *each) for each in ((WEB, DB), (CART, DB, 82), (CART, DB))] == [1, 1, 0]
    assert set(comments(before.decode())) <= set(comments(text))
    assert updated(after, *calls) == updated(after, calls[0]) == after
    lines = difflib.ndiff(before.decode().splitlines(), after.decode().splitlines())
    assert sum(line.startswith("- ") for line in lines) <= (layout not in ("block", "no key"))


@pytest.mark.parametrize("layout", ["block", "flow"])
@pytest.mark.parametrize("is_used", [True, False])
def test_prune_removes_unused_parts_and_no_comment(layout, is_used):
    before = (HEAD + SPECS[layout]).encode()

    after = updated(before, edge(WEB, DB) if is_used else edge(DB, WEB), prune=True)

    text = in_shop(after)
    assert allows(text, WEB, DB) is is_used
    assert not allows(text, WEB, DB, 81)
    assert not allows(text, outside("203.0.113.1"), DB)
    assert set(comments(before.decode())) <= set(comments(text))


@pytest.mark.parametrize(
    "save",
    [
        lambda text: text.replace("\n", "\r\n").encode(),
        lambda text: text.encode("utf-8-sig"),
        lambda text: text.replace("\n", "\r\n").encode("utf-16"),
        lambda text: codecs.BOM_UTF16_BE + text.encode("utf-16-be"),
        lambda text: text.replace("März", "🦆").encode(),
    ],
    ids=["CRLF", "BOM", "PowerShell", "big endian", "emoji"],
)
def test_encoding_and_line_ends_stay(save):
    text = HEAD + SPECS["block"]

    assert updated(save(text), edge(CART, DB)) == save(
        updated(text.encode(), edge(CART, DB)).decode()
    )


def test_file_in_another_encoding_is_refused():
    with pytest.raises(Unusable, match=r"character 0xe4: .*save the file as UTF-8"):
        updated((HEAD + SPECS["block"]).encode("latin-1"), edge(CART, DB))


@pytest.mark.parametrize(
    "around",
    ["---\n{}---\n", "{}...\n", "apiVersion: v1\nkind: Secret\ndata: {{a: b}}\n---\n{}# the end"],
)
def test_other_documents_and_markers_stay(around):
    before = around.format(HEAD + SPECS["block"])

    after = updated(before.encode(), edge(CART, DB)).decode()

    assert not [e for e in difflib.ndiff(before.splitlines(), after.splitlines()) if e[0] == "-"]
    assert len(PolicyFile("", after.encode(), "shop").policies) == 3


def test_list_from_kubectl_is_updated_in_place():
    items = [each.raw for each in applied(text_of(shop(), edge(WEB, DB)))]
    before = yaml.safe_dump({"apiVersion": "v1", "kind": "List", "items": items})

    after = updated(before.encode(), edge(DB, WEB), directions=["ingress", "egress"])

    assert allows(yaml.safe_dump_all(yaml.safe_load(after)["items"]), DB, WEB)


def test_rules_that_share_an_anchor_get_a_policy_beside_them():
    spec = "spec:\n  podSelector: {matchLabels: {app: db}}\n"
    spec += "  ingress: &both [{ports: [{port: 1}]}]\n  egress: *both\n"
    before = (HEAD + spec).encode()

    after = updated(before, edge(WEB, DB), prune=True)

    assert after.startswith(before)
    assert allows(in_shop(after), WEB, DB)


def test_policy_of_several_workloads_gets_no_rule():
    before = (HEAD + "spec: {podSelector: {}, policyTypes: [Ingress]}\n").encode()

    after = updated(before, edge(WEB, DB))

    assert after.startswith(before)
    assert (allows(in_shop(after), WEB, DB), allows(in_shop(after), WEB, CART)) == (True, False)


def test_file_goes_from_ingress_to_addresses_to_names():
    facts, both = shop(), ["ingress", "egress"]
    add_dns(facts)
    calls = edge(WEB, DB), edge(WEB, outside("203.0.113.1", "git.example"), 443)
    data = text_of(facts, *calls, directions=["ingress"]).encode()

    data = updated(data, *calls, facts=facts, directions=both)
    assert applied(data.decode())[0].raw == applied(text_of(facts, *calls))[0].raw
    assert b"# git.example" in data
    data = updated(
        data,
        *calls,
        facts=facts,
        directions=both,
        api_version=VERSION,
        prune=True,
        default_deny=True,
    )

    assert b"203.0.113.1" not in data
    assert b"# git.example" not in data
    assert allows(data.decode(), WEB, outside("203.0.113.2", "git.example"), 443)
    assert not allows(data.decode(), CART, outside("203.0.113.2"))


@pytest.mark.parametrize(
    ("spec", "cause"),
    [
        ("spec:\n  ingress:\n\t- {}\n", "line 7: "),
        ("<<<<<<< HEAD\nspec: {}\n", "line [56]: "),
        ("spec:\n  ingress:\n    - ports: []\n      form: []\n", "line 8: .*`form`"),
        ("spec:\n  ingress:\n    - {}\n    - to: []\n", "line 8: .*unknown field `to`"),
        ("spec:\n  egress:\n    - to: [{ipBlock: {cidr: 10.0.0/8}}]\n", "line 7: .*10.0.0/8"),
        ("spec:\n  podSelector:\n    matchLabels: {a: 1}\n", "line 7: .*put it in quotes"),
        ("spec:\n  podSelector: {{ .Values.pods }}\n", "line 6: .*template"),
        ("---\njust text\n", "line 6: .*no kind"),
        (f"spec: {{}}  # closed---\n{HEAD}", "line 7: a second `apiVersion`"),
        (f"---\n{HEAD}", "line 7: a second NetworkPolicy shop/db"),
    ],
)
def test_unreadable_file_is_refused_with_its_line(spec, cause):
    with pytest.raises(Unusable, match=f"^shop.yaml: {cause}"):
        PolicyFile("shop.yaml", (HEAD + spec).encode(), "shop")


@pytest.mark.parametrize("start", ["", "---\n", "# License\n\n---\n"])
def test_new_rules_for_names_come_before_the_policies_that_close_egress(start):
    before = (start + HEAD + SPECS["empty"]).encode()
    call = edge(DB, outside("203.0.113.1", "git.example"))

    after = updated(before, call, directions=["egress"], api_version=VERSION)

    assert after.startswith(start.encode())
    assert [each.name for each in applied(in_shop(after))][:2] == ["suggested-shop.db", "db"]


def test_workloads_with_one_selector_keep_each_others_rules():
    calls = [edge(pod(name, {}, "CronJob"), to) for name, to in (("a", DB), ("b", CART))]
    first = text_of(shop(), *calls, directions=["ingress"]).encode()

    after = updated(first, *calls, directions=["ingress", "egress"])

    job = pod("a", {JOB_NAME: "a-1"})
    assert allows(after.decode(), job, DB)
    assert allows(after.decode(), job, CART)
    assert updated(after, *calls, directions=["ingress", "egress"]) == after


def test_rules_go_to_the_suggested_policy_before_that_of_a_person():
    before = text_of(shop(), edge(WEB, DB)) + f"---\n{HEAD}{SPECS['empty']}"

    after = updated(before.encode(), edge(CART, DB)).decode()

    assert HEAD + SPECS["empty"] in after


def test_prune_keeps_the_rule_without_which_egress_would_be_open():
    spec = "spec:\n  podSelector: {matchLabels: {app: db}}\n"
    spec += "  egress: [{ports: [{port: 1}]}, {ports: [{port: 2}]}]\n"

    after = updated((HEAD + spec).encode(), edge(WEB, DB), directions=["egress"], prune=True)

    assert not allows(in_shop(after), DB, outside("203.0.113.1"), 1)
