"""`weave migration` with prepared objects. tests/k8s/migration runs it against a real cluster."""

import pytest
import yaml

from cli.tests.old_cluster import (
    agents,
    block,
    daemonset,
    env,
    flannel,
    item,
    node,
    pod,
    policy,
    prose,
    proxy,
    secret,
    vxlan,
    weave_net,
)
from weave_cli.__main__ import main
from weave_cli.console.failure import Unusable
from weave_cli.sources.kubectl import Kubectl


@pytest.fixture
def migration(monkeypatch, capsys):
    def run(*words, **objects):
        objects = {"daemonsets": [weave_net()], "nodes": [node("a")], **objects}

        def listed(_, kind, _namespace="", name=""):
            found = objects.get(kind.partition(".")[0], [])
            if isinstance(found, Exception):
                raise found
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
        ({"nodes": [node("a", version="v1.9.3")]}, 1, "to 1.29 first, and no further"),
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


FROM_SECRET = {"secretKeyRef": {"name": "s", "key": "k"}}


@pytest.mark.parametrize(
    ("values", "secrets", "encryption"),
    [
        ({"WEAVE_PASSWORD": FROM_SECRET}, secret(k=""), "off"),
        ({"WEAVE_PASSWORD": FROM_SECRET}, secret(k="sesame"), "on"),
        ({"WEAVE_PASSWORD": FROM_SECRET}, Unusable("forbidden"), "on"),
        (
            {"WEAVE_PASSWORD": {"secretKeyRef": {"name": "s", "key": "k", "optional": True}}},
            [],
            "off",
        ),
        ({"P": FROM_SECRET, "EXTRA_ARGS": "--password=$(P) --no-dns"}, secret(k=""), "off"),
        ({"EXTRA_ARGS": FROM_SECRET}, secret(k="--password=sesame"), "on"),
    ],
)
def test_check_looks_whether_the_password_is_empty(migration, values, secrets, encryption):
    _, text = migration("check", daemonsets=[weave_net(**values)], secrets=secrets)

    assert yaml.safe_load(text)["encryption"] == encryption
    assert ("not read: WEAVE_PASSWORD" in prose(text)) == isinstance(secrets, Exception)
    assert "sesame" not in text


def test_check_reads_variables_of_other_objects(migration):
    router = {
        "image": "kurlsh/weave-kube:2.8.1",
        "envFrom": [{"secretRef": {"name": "s"}}],
        "env": env(IPALLOC_RANGE={"configMapKeyRef": {"name": "c", "key": "k"}}),
    }
    npc = {"image": "kurlsh/weave-npc", "env": env(WEAVE_MTU="1")}

    _, text = migration(
        "check",
        daemonsets=[daemonset("weave-net", npc, router)],
        secrets=secret(WEAVE_MTU="8912"),
        configmaps=[item("c", data={"k": "10.32.0.0/20"})],
    )

    values = yaml.safe_load(text)
    assert (values["migration"]["from"], values["mtu"]) == ("10.32.0.0/20", 8912)
    assert "not read" not in prose(text)


def on_flannel(address):
    made = node("a")
    made["metadata"]["annotations"]["flannel.alpha.coreos.com/public-ip"] = address
    return [made]


@pytest.mark.parametrize(
    ("objects", "encryption"),
    [
        (flannel(vxlan(), ["--iface=wg0"]), "on"),
        (flannel(vxlan(), FLANNELD_IFACE_REGEX="wg.*"), "on"),
        (flannel(vxlan()) | {"nodes": on_flannel("192.168.9.1")}, "on"),
        (flannel(vxlan(), ["--iface=eth1"]) | {"nodes": on_flannel("172.16.0.1")}, "off"),
        ({"daemonsets": [weave_net(KUBE_PEERS="192.168.9.1 192.168.9.2")]}, "on"),
        ({"daemonsets": [weave_net(KUBE_PEERS="172.16.0.1:6783")]}, "off"),
    ],
)
def test_check_encrypts_where_the_old_tunnel_may_take_a_vpn(migration, objects, encryption):
    _, text = migration("check", **objects)

    assert yaml.safe_load(text)["encryption"] == encryption
    assert ("InternalIP" in text) == (encryption == "on")


def test_check_keeps_the_mtu_that_flannel_was_given(migration):
    assert yaml.safe_load(migration("check", **flannel(vxlan(MTU=1400)))[1])["mtu"] == 1350


PROXY_POD = item(
    "kube-proxy-a",
    spec={"containers": [{"name": "kube-proxy", "command": ["kube-proxy", "--proxy-mode=ipvs"]}]},
)
ISTIO = daemonset("mesh", {"image": "istio/install-cni:1.24"})
MASQUERADER = daemonset("masq", {"image": "networking/ip-masq-agent:v2"})


@pytest.mark.parametrize(
    ("objects", "level", "words"),
    [
        (flannel(vxlan(), ["--kube-subnet-mgr"]), "REVIEW", "nonMasqueradeCidrs"),
        (flannel(vxlan(), ["--ip-masq=false"]), "REVIEW", "nonMasqueradeCidrs"),
        ({"daemonsets": [weave_net(), MASQUERADER]}, "REVIEW", "nonMasqueradeCidrs"),
        (
            {"daemonsets": [weave_net(), ISTIO]},
            "REVIEW",
            "keep the CNI plugins of kube-system/mesh",
        ),
        ({"configmaps": proxy(mode="ipvs")}, "REVIEW", "IPVS"),
        ({"pods": [PROXY_POD]}, "REVIEW", "IPVS"),
        (flannel({"Network": "10.244.0.0/16"}), "STOP", "backend udp"),
        (flannel(vxlan(Port=9999)), "STOP", "port 9999"),
        (flannel(vxlan(Type="host-gw"), ["--iface", "wg0"]), "STOP", "InternalIP"),
        ({"nodes": [node("a", version="v1.29.4")]}, "REVIEW", "cordon all Nodes"),
        ({"nodes": [node("a", osImage="Talos (v1.9.0)")]}, "REVIEW", "cannot do multicast"),
        ({"nodes": [node("a", kernelVersion="5.4.0-90-generic")]}, "STOP", "Linux 5.9"),
        ({"nodes": [node("a", version="v1.22.17")]}, "STOP", "create a new cluster with weave-net"),
        (
            {"networkpolicies": policy(ingress=[{"ports": [{"port": 1, "endPort": 9}]}])},
            "REVIEW",
            "endPort",
        ),
        ({"networkpolicies": policy(policyTypes=["Egress"])}, "REVIEW", "reach its own node"),
    ],
)
def test_check_reads_the_settings_of_installers(migration, objects, level, words):
    usual = node("a", kernelVersion="5.15.0")

    status, text = migration("check", **objects)

    assert [line.split()[1] for line in prose(text).splitlines() if words in line] == [f"{level}:"]
    assert status == (level == "STOP")
    assert "Remove them first" not in prose(text)
    for sound in ({}, flannel(vxlan(Port=4789), [], FLANNELD_IP_MASQ="true")):
        status, text = migration("check", nodes=[usual], **sound)
        assert (status, words in prose(text)) == (0, False)


BOTH = "10.32.0.0/12", "10.48.0.0/12"
NODES = "172.16.0.2/31, 172.16.0.9/32"


@pytest.mark.parametrize(
    ("peers", "words"),
    [
        ([block("10.32.0.0/11")], f"add an ipBlock for each of {NODES}"),
        (
            [block("10.32.0.0/11"), block("172.16.0.0/30")],
            "add an ipBlock for each of 172.16.0.9/32",
        ),
        ([block("10.32.0.1/32")], f"add an ipBlock for each of {NODES}"),
        ([block("0.0.0.0/0", "172.16.0.0/12")], f"add an ipBlock for each of {NODES}"),
        ([block("0.0.0.0/0", *BOTH)], f"add {NODES} to the except of 0.0.0.0/0"),
        ([block("172.16.0.8/29")], "add 172.16.0.9/32 to the except of 172.16.0.8/29"),
        ([block("172.16.0.9/32")], "remove the ipBlock 172.16.0.9/32"),
        ([block("10.32.0.0/11"), block("172.16.0.2/31"), block("172.16.0.9/32")], ""),
        ([block("0.0.0.0/0", *BOTH, "172.16.0.2/31", "172.16.0.9/32")], ""),
        ([block("0.0.0.0/0")], ""),
        ([block("::/0"), {"podSelector": {}}], ""),
    ],
)
def test_check_gives_the_blocks_that_keep_the_verdict_for_nodes(migration, peers, words):
    nodes = [node(f"n{each}", address=f"172.16.0.{each}") for each in (2, 3, 9)]
    rules = policy(ingress=[{}, {"from": peers}])

    _, text = migration("check", nodes=nodes, networkpolicies=rules)

    lines = [line for line in prose(text).splitlines() if "shop/db, ingress rule 2" in line]
    assert [words in line for line in lines] == [True] * bool(words)


def test_check_judges_nodes_in_each_family(migration):
    six = {"EnableIPv6": True, "IPv6Network": "fd00:10::/56"}
    objects = flannel(vxlan() | six, beside=[{"image": "networking/kube-network-policies"}])
    both = node("a")
    both["status"]["addresses"].append({"type": "InternalIP", "address": "fd99::1"})
    rules = policy(ingress=[{"from": [block("fd00:10::/48")]}])

    _, text = migration("check", **objects, nodes=[both], networkpolicies=rules)

    assert "add an ipBlock for each of fd99::1/128" in prose(text)
    assert "172.16.0.1" not in text


@pytest.mark.parametrize(
    ("words", "objects", "cause"),
    [
        ([], {"daemonsets": []}, "runs none of these networks: Weave Net, "),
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
        "Next: kubectl weave migration switch b, or --all",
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
