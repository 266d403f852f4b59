"""`weave migration` with the objects of Calico and Canal."""

import json
import shlex

import pytest
import yaml

from cli.tests.old_cluster import agents, daemonset, env, flannel, item, node, pod, prose, proxy
from cli.tests.old_cluster import policy as network_policy
from weave_cli.__main__ import main
from weave_cli.sources.kubectl import Kubectl

APART = {"FELIX_IPTABLESMARKMASK": "0xf1500", "FELIX_NFTABLESMARKMASK": "0xf1500"}
PINNED = APART | {"IP_AUTODETECTION_METHOD": "kubernetes-internal-ip"}
IPIP = {"ipipMode": "Always", "vxlanMode": "Never"}


def felix(**values):
    given = env(**{"FELIX_DEFAULTENDPOINTTOHOSTACTION": "ACCEPT"} | values)
    return {"name": "calico-node", "image": "registry.example/mirror/node:v3.32.1", "env": given}


def calico(namespace="kube-system", **values):
    made = daemonset("calico-node", felix(**values))
    made["metadata"]["namespace"] = namespace
    return {"daemonsets": [made]}


def canal(backend=(), **values):
    settings = {"Network": "10.42.0.0/16", "Backend": {"Type": "vxlan", **dict(backend)}}
    return flannel(settings, beside=[felix(**values)])


def pool(name="default", **spec):
    usual = {"cidr": "192.168.0.0/16", "vxlanMode": "Always", "natOutgoing": True}
    return item(name, "", spec=usual | spec)


def configured(name="default", **spec):
    return {"felixconfigurations": [item("default", ""), item(name, "", spec=spec)]}


def annotated(key):
    made = pod("db", "192.168.0.2")
    made["metadata"]["annotations"] = {key: "x"}
    return {"pods": [made]}


def on_address(address):
    made = node("a")
    made["metadata"]["annotations"]["projectcalico.org/IPv4Address"] = address
    return {"nodes": [made]}


def commands(text):
    return [shlex.split(line[1:]) for line in text.splitlines() if line.startswith("#     ")]


@pytest.fixture
def migration(monkeypatch, capsys):
    def run(*words, **objects):
        objects = (
            calico(**PINNED) | configured() | {"nodes": [node("a")], "ippools": [pool()]} | objects
        )

        def listed(_, kind, _namespace="", name=""):
            is_own = kind == "networkpolicies.v1.crd.projectcalico.org"
            found = objects.get("own_policies" if is_own else kind.partition(".")[0], [])
            return [each for each in found if name in ("", each["metadata"]["name"])]

        monkeypatch.setattr(Kubectl, "objects", listed)
        return main(["migration", *words]), "".join(capsys.readouterr())

    return run


@pytest.mark.parametrize(
    ("objects", "values"),
    [
        ({}, {}),
        ({"ippools": [pool(**IPIP)]}, {}),
        ({"ippools": [pool(vxlanMode="CrossSubnet")]}, {"direct": True}),
        (calico(**PINNED, FELIX_VXLANMTU="1400", FELIX_IPINIPMTU="0"), {"mtu": 1400}),
        (configured(ipipMTU=1400) | {"ippools": [pool(**IPIP)]}, {"mtu": 1370}),
        (on_address("172.16.0.1/24"), {}),
        (on_address("100.64.0.1/24"), {"encryption": "on"}),
    ],
)
def test_check_gives_the_values_for_calico(migration, objects, values):
    usual = {"migration": {"from": "192.168.0.0/16"}, "ipam": {"ranges": ["10.48.0.0/12"]}}

    status, text = migration("check", **objects)

    assert (status, yaml.safe_load(text)) == (0, usual | {"mtu": 0, "encryption": "off"} | values)


def test_check_takes_canal_for_one_network_that_enforces_policies(migration):
    status, text = migration("check", **canal(**APART), networkpolicies=network_policy())

    assert (status, yaml.safe_load(text)["migration"]) == (0, {"from": "10.42.0.0/16"})
    assert "the move from Canal" in text
    assert "begin to block" not in prose(text)


FROM_MAP = {"configMapKeyRef": {"name": "c", "key": "k"}}
SAYS_FALSE = {"configmaps": [item("c", data={"k": "false"})]}
OF_BOTH = [
    (configured(bpfEnabled=True), "eBPF mode"),
    (configured("node.a", wireguardEnabled=True), "WireGuard"),
    (configured(wireguardEnabledV6=True), "WireGuard"),
    (configured(interfacePrefix="eni"), "interfacePrefix"),
    ({"configmaps": [*proxy(mode="ipvs"), *canal()["configmaps"]]}, "Felix needs the packet marks"),
    ({"hostendpoints": [item("a-auto-hep", "")]}, "host endpoints a-auto-hep"),
    ({"globalnetworkpolicies": [item("vault", "")]}, "these policies: vault"),
    ({"own_policies": [item("db", "shop")]}, "these policies: shop/db"),
    ({"adminnetworkpolicies": [item("deny", "")]}, "these policies: deny"),
    (annotated("cni.projectcalico.org/ipAddrs"), "fixed addresses of shop/db"),
    (annotated("cni.projectcalico.org/floatingIPs"), "fixed addresses of shop/db"),
    (annotated("qos.projectcalico.org/egressPacketRate"), "would lose the limits"),
    ({"felixconfigurations": []}, "such as in etcd"),
]


@pytest.mark.parametrize(
    ("objects", "words"),
    [
        *OF_BOTH,
        *((canal(**APART) | objects, words) for objects, words in OF_BOTH),
        (calico(**PINNED, FELIX_BPFENABLED="true"), "eBPF mode"),
        (calico(**PINNED, FELIX_DEFAULTENDPOINTTOHOSTACTION="Drop"), "from their own node"),
        (calico(**PINNED, FELIX_BPFENABLED=FROM_MAP) | SAYS_FALSE, "cannot read FELIX_BPFENABLED"),
        (calico(**PINNED, USE_POD_CIDR="true"), "host-local"),
        (calico(**PINNED, CALICO_NETWORKING_BACKEND="none"), "only enforces policies"),
        ({"ippools": []}, "only enforces policies"),
        ({"bgppeers": [item("rack", "")]}, "BGP peers rack"),
        ({"ippools": [pool(), pool("six", cidr="fd00::/48")]}, "IPv6"),
        ({"ippools": [pool(), pool("more", cidr="10.9.0.0/16")]}, "IPPools: default, more"),
        ({"ippools": [pool(vxlanMode="Never")]}, "vxlanMode Never and ipipMode Never"),
        ({"ippools": [pool(**IPIP | {"ipipMode": "CrossSubnet"})]}, "ipipMode CrossSubnet"),
        (configured(vxlanPort=9999), "port 9999"),
        (canal({"Type": "host-gw"}, **APART), "host-gw"),
        (canal({"Type": "wireguard"}, **APART), "backend wireguard"),
    ],
)
def test_check_stops_at_what_a_move_cannot_carry_over(migration, objects, words):
    status, text = migration("check", **objects)

    assert status == 1
    assert [line.split()[1] for line in prose(text).splitlines() if words in line] == ["STOP:"]


def test_check_passes_what_calico_itself_has_made(migration):
    own = item("calico-system.default-deny", "calico-system", spec={"tier": "calico-system"})

    status, _ = migration("check", own_policies=[own], **annotated("cni.projectcalico.org/podIP"))

    assert status == 0


@pytest.mark.parametrize(("version", "is_told"), [("v3.31.2", True), ("v3.32.0", False)])
def test_check_knows_which_release_enforces_cluster_policies(migration, version, is_told):
    objects = {
        "clusterinformations": [item("default", "", spec={"calicoVersion": version})],
        "clusternetworkpolicies": [item("x", "")],
    }

    assert ("ignores ClusterNetworkPolicies" in migration("check", **objects)[1]) == is_told


@pytest.mark.parametrize(
    ("objects", "variables"),
    [
        (calico(), PINNED),
        (canal(), APART),
        (
            calico() | on_address("100.64.0.1/24"),
            APART | {"IP_AUTODETECTION_METHOD": "skip-interface=^weave,^vxlan6?-[0-9]"},
        ),
        (calico(IP_AUTODETECTION_METHOD="interface=eth.*"), APART),
        (calico(IP_AUTODETECTION_METHOD="skip-interface=eth1,^weave,^vxlan6?-[0-9]"), APART),
        (
            calico(**APART, IP_AUTODETECTION_METHOD="skip-interface=eth1")
            | on_address("100.64.0.1/32"),
            {"IP_AUTODETECTION_METHOD": "skip-interface=eth1,^weave,^vxlan6?-[0-9]"},
        ),
        (
            calico(**APART, IP_AUTODETECTION_METHOD="cidr=0.0.0.0/1") | on_address("100.64.0.1/24"),
            {"IP_AUTODETECTION_METHOD": "cidr=100.64.0.0/24"},
        ),
        (
            calico(**PINNED | {"FELIX_NFTABLESMARKMASK": "0xff0f0000"}),
            {"FELIX_NFTABLESMARKMASK": "0xf1500"},
        ),
    ],
)
def test_check_gives_the_command_that_pins_a_manifest(migration, objects, variables):
    status, text = migration("check", **objects)

    change, wait = commands(text)
    assert (status, change[3:5], wait[3:5]) == (1, ["set", "env"], ["rollout", "status"])
    assert dict(word.split("=", 1) for word in change if "=" in word) == variables


@pytest.mark.parametrize(
    "method",
    [
        "first-found",
        "skip-interface=^weave",
        "interface=vxlan.*",
        "interface=eth0,.*",
        "cidr=10.0.0.0/8",
        {},
    ],
)
def test_check_pins_each_method_that_could_take_our_address(migration, method):
    _, text = migration("check", **calico(**APART, IP_AUTODETECTION_METHOD=method))

    assert commands(text)[0][-1] == "IP_AUTODETECTION_METHOD=kubernetes-internal-ip"


def test_check_gives_the_commands_that_pin_the_operator(migration):
    objects = calico("calico-system") | configured("node.a", iptablesMarkMask=0xFF000000)

    *patches, _ = commands(migration("check", **objects)[1])

    (_, detection), *masks = [(each[3], json.loads(each[-1])) for each in patches]
    assert detection[0]["value"] == {"kubernetes": "NodeInternalIP"}
    wanted = {"spec": {"iptablesMarkMask": 0xF1500, "nftablesMarkMask": 0xF1500}}
    assert masks == [("default", wanted), ("node.a", wanted)]
    done = calico("calico-system", IP_AUTODETECTION_METHOD="kubernetes-internal-ip")
    assert migration("check", **done, **configured(**wanted["spec"]))[0] == 0


def test_check_gives_no_mask_with_which_felix_would_not_start(migration):
    assert commands(migration("check", **calico(FELIX_BPFENABLED="true"))[1]) == []


def test_status_does_not_send_the_user_to_delete_the_whole_manifest(migration):
    nodes = [node("a", "switched", "true"), node("b", "switched", "true")]
    both = [*calico()["daemonsets"], agents("192.168.0.0/16")]

    _, text = migration("status", daemonsets=both, nodes=nodes)

    assert "keeps the CRD of ClusterNetworkPolicy" in text


def test_check_does_not_call_a_calico_unused_that_enforces_the_policies_of_flannel(migration):
    both = [*calico()["daemonsets"], *flannel({})["daemonsets"]]

    status, text = migration("check", daemonsets=both)

    assert (status, "unused" in text, "replace it with an outage" in text) == (2, False, True)
