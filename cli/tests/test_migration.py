"""`weave migration` with prepared objects. tests/k8s/migration runs it against a real cluster."""

import json

import pytest
import yaml

from weave_cli.__main__ import main
from weave_cli.kubectl import Kubectl
from weave_kubernetes.migration import ANNOTATION, LABEL


def item(name, namespace="kube-system", **fields):
    return {"metadata": {"name": name, "namespace": namespace}, **fields}


def env(**values):
    return [
        {"name": name, "value" if isinstance(value, str) else "valueFrom": value}
        for name, value in values.items()
    ]


def daemonset(name, *containers, volumes=(), ready=2):
    spec = {"template": {"spec": {"containers": containers, "volumes": volumes}}}
    return item(name, spec=spec, status={"desiredNumberScheduled": 2, "numberReady": ready})


def weave_net(**values):
    router = {"image": "weaveworks/weave-kube:2.8.1", "env": env(**values)}
    return daemonset("weave-net", router, {"image": "weaveworks/weave-npc:2.8.1"})


def flannel(settings):
    volumes = [{"configMap": {"name": "cfg"}}]
    return {
        "daemonsets": [daemonset("flannel", {"image": "flannel/flannel:v0.26"}, volumes=volumes)],
        "configmaps": [item("cfg", data={"net-conf.json": json.dumps(settings)})],
    }


def agents(old="10.32.0.0/12", ready=2):
    values = env(WEAVE_MIGRATION_FROM=old, IPALLOC_RANGE="10.16.0.0/12")
    gossip = {"image": "weave-net", "command": ["python3", "-m", "weave_gossip"], "env": values}
    return daemonset("weave-next", gossip, ready=ready)


def node(name, state="", label="", address="172.16.0.1", version="v1.31.2", ready="True"):
    metadata = {"name": name, "labels": {LABEL: label}, "annotations": {ANNOTATION: state}}
    status = {
        "addresses": [{"type": "InternalIP", "address": address}],
        "conditions": [{"type": "Ready", "status": ready}],
        "nodeInfo": {"kubeletVersion": version},
    }
    return {"metadata": metadata, "status": status}


def pod(name, address, on="a", **values):
    spec = {"nodeName": on, "containers": [{"env": env(**values)}]}
    return item(name, "shop", spec=spec, status={"podIP": address})


def proxy(**settings):
    return [item("kube-proxy", data={"config.conf": json.dumps(settings)})]


def policy(**spec):
    return [item("db", "shop", kind="NetworkPolicy", spec=spec)]


def block(cidr, *excepted):
    return {"ipBlock": {"cidr": cidr, "except": list(excepted)}}


def prose(text):
    return text.replace("\n#   ", " ")


@pytest.fixture
def migration(monkeypatch, capsys):
    def run(*words, **objects):
        objects = {"daemonsets": [weave_net()], "nodes": [node("a")], **objects}

        def listed(_, kind, _namespace="", name=""):
            found = objects.get(kind.partition(".")[0], [])
            return [each for each in found if name in ("", each["metadata"]["name"])]

        monkeypatch.setattr(Kubectl, "objects", listed)
        return main(["migration", *words]), "".join(capsys.readouterr())

    return run


def test_check_prints_a_values_file_for_weave_net(migration):
    status, text = migration("check")

    assert status == 0
    assert yaml.safe_load(text) == {
        "migration": {"from": "10.32.0.0/12"},
        "ipam": {"ranges": ["10.48.0.0/12"]},
        "name": "weave-next",
        "port": 6793,
        "mtu": 1376,
        "encryption": "off",
    }


def test_check_keeps_name_and_port_for_flannel(migration):
    six = {"EnableIPv6": True, "IPv6Network": "fd00:10::/56"}
    settings = {"Network": "10.244.0.0/16", "Backend": {"Type": "vxlan"}, **six}

    _, text = migration("check", **flannel(settings), networkpolicies=policy())

    assert yaml.safe_load(text) == {
        "migration": {"from": "10.244.0.0/16,fd00:10::/56"},
        "ipam": {"ranges": ["10.245.0.0/16", "fd00:10:0:100::/56"]},
        "mtu": 0,
        "encryption": "off",
    }
    assert "begin to block with the install, for old pods too: shop/db" in prose(text)


@pytest.mark.parametrize(
    "values",
    [
        {"WEAVE_PASSWORD": "sesame"},
        {"WEAVE_PASSWORD": {"secretKeyRef": {"name": "s"}}},
        {"EXTRA_ARGS": "--no-dns --password sesame"},
    ],
)
def test_check_turns_encryption_on_and_hides_the_password(migration, values):
    _, text = migration("check", daemonsets=[weave_net(**values)])

    assert yaml.safe_load(text)["encryption"] == "on"
    assert "sesame" not in text


@pytest.mark.parametrize("backend", [{"Type": "host-gw"}, {"DirectRouting": True}])
def test_check_sets_direct_when_flannel_has_no_tunnel(migration, backend):
    _, text = migration("check", **flannel({"Network": "10.244.0.0/16", "Backend": backend}))

    assert yaml.safe_load(text)["direct"] is True


def test_check_carries_settings_over(migration):
    extra = "--trusted-subnets=172.16.0.0/24 --password=x"

    _, text = migration("check", daemonsets=[weave_net(EXTRA_ARGS=extra, NO_MASQ_LOCAL="0")])

    values = yaml.safe_load(text)
    assert (values["trustedSubnets"], values["noMasqLocal"]) == (["172.16.0.0/24"], False)


@pytest.mark.parametrize(
    ("objects", "chosen", "cidr"),
    [
        ({"nodes": [node("a", address="10.50.0.1")]}, "10.0.0.0/12", '""'),
        (
            {"servicecidrs": [item("s", spec={"cidrs": ["10.48.0.0/16"]})]},
            "10.0.0.0/12",
            "10.0.0.0/10",
        ),
        ({"daemonsets": [weave_net(IPALLOC_RANGE="192.168.0.0/16")]}, "10.48.0.0/12", '""'),
        ({"daemonsets": [weave_net(), agents()]}, "10.16.0.0/12", "10.0.0.0/10"),
    ],
)
def test_check_chooses_a_free_private_range(migration, objects, chosen, cidr):
    _, text = migration("check", **objects)

    assert yaml.safe_load(text)["ipam"]["ranges"] == [chosen]
    assert f"clusterCIDR to {cidr}" in prose(text)


MULTUS = daemonset("multus", {"image": "ghcr.io/k8snetworkplumbingwg/multus-cni"})
OUTSIDE = [{"to": [block("0.0.0.0/0", "10.32.0.0/12")]}]


@pytest.mark.parametrize(
    ("objects", "expected", "words"),
    [
        ({"configmaps": proxy(clusterCIDR="10.32.0.0/12")}, 1, "has clusterCIDR 10.32.0.0/12"),
        ({"configmaps": proxy(detectLocalMode="NodeCIDR")}, 1, "detectLocalMode NodeCIDR"),
        ({"configmaps": proxy(iptables={"masqueradeAll": True})}, 0, "masqueradeAll"),
        ({"nodes": [node("a", version="v1.9.3")]}, 1, "Upgrade a."),
        ({"nodes": [node("a", ready="Unknown")]}, 1, "Repair or delete a."),
        ({"pods": [pod("web", "10.88.0.2")]}, 1, "shop/web. Create them again"),
        ({"pods": [pod("web", "10.32.0.2", no_proxy=".svc,10.32.0.0/12")]}, 0, "PROXY of shop/web"),
        (flannel({"Network": "10.32.0.0/12", "Backend": {"Type": "ipsec"}}), 1, "backend ipsec"),
        ({"daemonsets": [weave_net(), MULTUS]}, 1, "plugins of kube-system/multus"),
        ({"daemonsets": [weave_net(EXTRA_ARGS={})]}, 0, "not read: EXTRA_ARGS"),
        (
            {"daemonsets": [weave_net(EXPECT_NPC="0")], "networkpolicies": policy()},
            0,
            "no policies",
        ),
        ({"networkpolicies": policy(ingress=[{"ports": [{"port": "sql"}]}])}, 0, "named ports"),
        ({"networkpolicies": policy(ingress=[{"from": [block("10.32.0.0/12")]}])}, 0, "unlike"),
        ({"networkpolicies": policy(egress=OUTSIDE)}, 0, "unlike"),
        ({"networkpolicies": policy(policyTypes=["Egress"])}, 0, "with the group: shop/db"),
        (
            {"clusternetworkpolicies": [item("x", kind="ClusterNetworkPolicy")]},
            0,
            "ignores Cluster",
        ),
    ],
)
def test_check_names_a_trap_only_where_it_applies(migration, objects, expected, words):
    rules = [{"to": [block("0.0.0.0/0", "10.0.0.0/8")], "ports": [{"port": 80}]}]
    sound = {
        "configmaps": proxy(clusterCIDR="10.32.0.0/11"),
        "networkpolicies": policy(policyTypes=["Egress"], egress=rules),
        "pods": [pod("web", "10.32.0.2", NO_PROXY="10.0.0.0/8")],
    }

    status, text = migration("check", **sound | objects)

    assert status == expected
    assert words in prose(text)
    assert words not in prose(migration("check", **sound)[1])


@pytest.mark.parametrize(
    ("words", "objects", "cause"),
    [
        ([], {"daemonsets": []}, "no DaemonSet has the image"),
        ([], {"daemonsets": [weave_net(IPALLOC_RANGE={})]}, "give it with --from"),
        ([], flannel([]), "cannot read net-conf.json"),
        (["--range", "ten"], {}, "--range: "),
        (["--range", "10.40.0.0/16"], {}, "overlaps the old network"),
        (["--range", "172.16.0.0/16"], {}, "overlaps Nodes: 172.16.0.1"),
    ],
)
def test_check_names_the_cause_when_it_has_no_answer(migration, words, objects, cause):
    status, text = migration("check", *words, **objects)

    assert status == 2
    assert cause in text


def test_check_writes_its_file_only_without_a_stop(migration, tmp_path):
    file = tmp_path / "values.yaml"

    _, text = migration("check", f"--output={file}")
    stopped, _ = migration("check", f"--output={file}", nodes=[node("a", ready="False")])

    assert (stopped, file.read_text()) == (1, text)
    assert migration("check", f"--output={tmp_path}") == (2, f"ERROR: {tmp_path}: Is a directory\n")


def test_status_lists_new_pods_of_a_node_that_was_switched_back(migration):
    nodes, pods = [node("a", "beside")], [pod("ingress", "10.16.0.2")]

    _, text = migration("status", daemonsets=[weave_net(), agents()], nodes=nodes, pods=pods)

    assert "would cut them off: shop/ingress" in text


def test_missing_kubectl_is_named(monkeypatch, capsys):
    monkeypatch.setenv("PATH", "")

    assert main(["migration", "status"]) == 2
    assert "needs kubectl in PATH" in capsys.readouterr().err


def test_status_lists_old_pods_by_node(migration):
    nodes = [node("a", "switched", "true"), node("b", "beside")]
    pods = [pod("new", "10.16.0.2"), pod("db", "10.32.0.2", "b"), pod("web", "10.32.0.3", "b")]

    _, text = migration("status", daemonsets=[weave_net(), agents()], nodes=nodes, pods=pods)

    assert text.splitlines() == [
        "NODE  STATE     OLD PODS",
        "a     switched  none",
        "b     beside    shop/db",
        "                shop/web",
        "",
        f"Next: kubectl label node b {LABEL}=true --overwrite",
    ]


@pytest.mark.parametrize(
    ("objects", "step"),
    [
        ({"daemonsets": [weave_net()]}, "weave migration check"),
        ({"daemonsets": [agents(ready=1)]}, "rollout status daemonset/weave-next"),
        ({"nodes": [node("a", "waiting: x", "true"), node("b", "beside")]}, "label: a"),
        ({"nodes": [node("a", "switched", "true"), node("b", "switched")]}, "migration.from="),
        ({"pods": [pod("db", "10.32.0.2")]}, "again: shop/db"),
        ({"pods": [pod("db", "10.32.0.2", "windows")]}, "without an agent: shop/db"),
        ({"daemonsets": [weave_net(), agents()]}, "DaemonSet kube-system/weave-net"),
        ({}, "--set migration.from="),
        ({"daemonsets": [agents("")]}, "to remove the old network"),
        ({"daemonsets": [agents("")], "nodes": [node("a")]}, "No migration is in progress"),
    ],
)
def test_status_names_the_next_step(migration, objects, step):
    nodes = [node("a", "switched", "true"), node("b", "switched", "true"), node("windows")]

    _, text = migration("status", **{"daemonsets": [agents()], "nodes": nodes} | objects)

    assert step in text.splitlines()[-1]
