"""`weave migration` for k3s, with prepared Nodes. tests/k8s/migration moves a stand-in."""

import json
from argparse import Namespace

import pytest
import yaml

from weave_cli.__main__ import main
from weave_cli.console.failure import Unusable
from weave_cli.migration.switch import Switch
from weave_cli.sources.kubectl import Kubectl
from weave_kubernetes.migration import ANNOTATION, LABEL
from weave_kubernetes.old_networks.k3s import ANNOTATION as K3S_ANNOTATION
from weave_kubernetes.old_networks.k3s import start_of

WIDE = ("--kube-proxy-arg", "cluster-cidr=10.40.0.0/14")
OFF = ("--flannel-backend", "none", "--disable-network-policy", "true")


def node(name, *words, version="v1.34.3+k3s1", state="", parts="", variables=None):
    annotations = {
        "k3s.io/node-args": json.dumps(words),
        "k3s.io/node-env": json.dumps(variables or {}),
        ANNOTATION: state,
        K3S_ANNOTATION: parts,
    }
    labels = {LABEL: "true"} if state == "switched" else {}
    status = {
        "conditions": [{"type": "Ready", "status": "True"}],
        "nodeInfo": {"kubeletVersion": version},
    }
    metadata = {"name": name, "labels": labels, "annotations": annotations}
    return {"metadata": metadata, "status": status}


def daemonset(image="weave-net", **values):
    env = [{"name": name, "value": value} for name, value in values.items()]
    container = {"image": image, "command": ["weave_gossip"] if values else [], "env": env}
    return {
        "metadata": {"name": "agents", "namespace": "kube-system"},
        "spec": {"template": {"spec": {"containers": [container]}}},
        "status": {"desiredNumberScheduled": 2, "numberReady": 2},
    }


AGENTS = daemonset(
    WEAVE_MIGRATION_FROM="10.42.0.0/16", WEAVE_MIGRATION_K3S="true", IPALLOC_RANGE="10.40.0.0/16"
)


@pytest.fixture
def migration(monkeypatch, capsys):
    def run(question, *nodes, daemonsets=()):
        objects = {"nodes": list(nodes), "daemonsets": list(daemonsets)}
        monkeypatch.setattr(Kubectl, "objects", lambda _, kind, *__: objects.get(kind, []))
        status = main(["migration", question])
        return status, "".join(capsys.readouterr()).replace("\n#   ", " ")

    return run


def test_check_gives_the_values_for_a_default_k3s(migration):
    status, text = migration("check", node("a", "server", *WIDE), node("b", "agent", *WIDE))

    assert status == 0
    assert yaml.safe_load(text) == {
        "migration": {"from": "10.42.0.0/16", "k3s": True},
        "ipam": {"ranges": ["10.40.0.0/16"]},
        "mtu": 0,
        "encryption": "off",
    }


@pytest.mark.parametrize(("question", "exit_status"), [("check", 1), ("status", 0)])
def test_node_with_a_narrow_kube_proxy_is_named(migration, question, exit_status):
    status, text = migration(question, node("a", "server", *WIDE), node("b", "agent"))

    assert status == exit_status
    assert "add cluster-cidr=10.40.0.0/14 to kube-proxy-arg of k3s, and restart k3s, on b." in text


@pytest.mark.parametrize(
    ("nodes", "words"),
    [
        ([node("a", "server"), node("b", "server")], "2 servers"),
        ([node("b", "agent", "--server", "https://a:6443")], "a server without a Node"),
        ([node("a", "server"), {"metadata": {"name": "b"}}], "nodes without k3s (b)"),
        ([node("a", "server", "--flannel-backend", "host-gw")], "--flannel-backend=host-gw (a)"),
        ([node("a", "server", "--cluster-cidr", "10.42.0.0/16,fd00::/56")], "IPv6"),
        ([node("a", "server", "-d", "/data")], "--data-dir=/data"),
        ([node("a", "server", variables={"K3S_DATA_DIR": "/k3s"})], "--data-dir=/k3s"),
        ([node("a", "server"), node("b", "agent", "--docker")], "--docker (b)"),
        ([node("a", "server", "--kube-proxy-arg", "proxy-mode=ipvs")], "proxy-mode=ipvs"),
        ([node("a", "server", "--disable-network-policy")], "--disable-network-policy"),
        ([node("a", "server", version="v1.30.5+k3s1")], "a release before"),
    ],
)
def test_untested_layout_gets_the_short_way(migration, nodes, words):
    status, text = migration("check", *nodes)

    assert (status, yaml.safe_load(text)) == (1, None)
    assert words in text
    assert "reboot each node, servers first" in text
    assert "reboot each node" in migration("status", *nodes)[1]


def test_other_cni_plugin_gets_the_short_way(migration):
    _, text = migration("check", node("a", "server"), daemonsets=[daemonset("istio/install-cni")])

    assert "STOP: The move without an outage is not tested for k3s with the DaemonSet" in text


def test_other_network_is_told_what_to_do_instead(migration):
    status, text = migration("check", node("a", "server", *OFF))

    assert status == 2
    assert "Replace it in a maintenance window, as docs/install.md says" in text


@pytest.mark.parametrize(
    ("server", "state", "parts", "words"),
    [
        ((), "beside", "flannel,policies", "migration switch a"),
        ((), "switched", "flannel,policies", "`disable-network-policy: true` on a, and restart"),
        (OFF[:2], "switched", "policies", "`disable-network-policy: true` on a, and restart"),
        (OFF, "switched", "flannel,policies", "restart k3s on b, where it still runs flannel"),
        (OFF, "switched", "", "--set migration.from="),
    ],
)
def test_status_names_each_step(migration, server, state, parts, words):
    nodes = (
        node("a", "server", *WIDE, *server, state=state),
        node("b", "agent", *WIDE, state=state, parts=parts),
    )

    assert words in migration("status", *nodes, daemonsets=[AGENTS])[1]


def test_switch_back_is_refused_once_flannel_is_off(monkeypatch):
    objects = {"nodes": [node("a", "server", *OFF)], "daemonsets": [AGENTS]}
    monkeypatch.setattr(Kubectl, "objects", lambda _, kind: objects.get(kind, []))
    switch = Switch(Kubectl("", ""), Namespace(back=True, nodes=["a"], all=False), str)

    with pytest.raises(Unusable, match="flannel-backend: none"):
        switch.run()


@pytest.mark.parametrize(
    ("words", "has_policies"),
    [
        (["--disable-network-policy"], False),
        (["--disable-network-policy", "--debug"], False),
        (["--disable-network-policy", "true", "--disable-network-policy", "false"], True),
    ],
)
def test_flag_without_a_value_is_set_and_the_last_one_counts(words, has_policies):
    assert start_of(node("a", "server", *words)).has_policies == has_policies


@pytest.mark.parametrize("text", ["", "{", "5", "null"])
def test_unreadable_annotation_is_no_k3s(text):
    assert start_of({"metadata": {"name": "a", "annotations": {"k3s.io/node-args": text}}}) is None
