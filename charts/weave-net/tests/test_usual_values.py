"""The values that operators know from other charts, and what other hosts need."""

import tarfile

import pytest
import yaml

from scripts.release.chart import PublishedImage, write_charts
from tests.k8s.rendering import Refused, agent, containers, environment, one, render

DIGEST = "sha256:" + "ab" * 32


@pytest.mark.parametrize("name", ["weave-net", "weave-net-sleeve"])
def test_values_reach_both_daemon_sets(name):
    affinity = {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": []}}
    values = {
        "encryption": "on",
        "image": {"digest": DIGEST},
        "affinity": affinity,
        "tolerations": [],
        "podLabels": {"team": "net"},
        "updateStrategy": {"type": "OnDelete"},
        "podSecurityContext": {"seLinuxOptions": {"type": "own_t"}},
    }

    spec = one(render(values), "DaemonSet", name)["spec"]

    pod, labels = spec["template"]["spec"], spec["template"]["metadata"]["labels"]
    assert spec["updateStrategy"] == {"type": "OnDelete"}
    assert labels.items() >= {"team": "net", **spec["selector"]["matchLabels"]}.items()
    assert pod["affinity"] == affinity
    assert pod["tolerations"] == [{"key": "weave-net.io/not-ready", "operator": "Exists"}]
    assert pod["securityContext"]["seLinuxOptions"] == {"type": "own_t"}
    assert all(each["image"].endswith(f"@{DIGEST}") for each in pod["containers"])


def test_services_get_further_volumes_and_security_contexts():
    volume, mount = {"name": "more", "emptyDir": {}}, {"name": "more", "mountPath": "/more"}
    given = {"ipam": {"readOnlyRootFilesystem": False}}

    pod = agent({"extraVolumes": [volume], "extraVolumeMounts": [mount], "securityContext": given})

    contexts = {each["name"]: each["securityContext"] for each in pod["containers"]}
    assert volume in pod["volumes"]
    assert all(mount in each["volumeMounts"] for each in pod["containers"])
    assert [name for name, own in contexts.items() if not own["readOnlyRootFilesystem"]] == ["ipam"]


def test_defaults_fit_selinux_and_docker():
    pod = agent()

    assert pod["securityContext"]["seLinuxOptions"] == {"type": "spc_t"}
    with_group = [each for each in pod["containers"] if "runAsGroup" in each["securityContext"]]
    assert [each["securityContext"]["capabilities"]["add"] for each in with_group] == [
        ["DAC_OVERRIDE", "NET_ADMIN"]
    ]


def test_router_gets_the_networks_of_the_administrator():
    networks = ["172.29.0.0/24", "fd29::/64"]
    gateway = {"namespace": "vpn", "name": "gw-*", "networks": networks}

    router = containers({"nonMasqueradeCidrs": networks, "gatewayPods": [gateway]})["router"]

    assert environment(router)["WEAVE_NON_MASQUERADE_CIDRS"] == "172.29.0.0/24,fd29::/64"
    assert environment(router)["WEAVE_GATEWAY_PODS"] == "vpn/gw-*=172.29.0.0/24,vpn/gw-*=fd29::/64"
    with pytest.raises(Refused, match=r"nonMasqueradeCidrs: 10\.0\.0\.1/8 has host bits"):
        render({"nonMasqueradeCidrs": ["10.0.0.1/8"]})


@pytest.mark.parametrize(
    ("given", "image"),
    [
        ({}, f"example.com/net/weave-net:1.2.3@{DIGEST}"),
        ({"repository": "weave-net"}, f"example.com/net/weave-net:1.2.3@{DIGEST}"),
        ({"tag": "next"}, "example.com/net/weave-net:next"),
        ({"repository": "example.org/own"}, "example.org/own:1.2.3"),
    ],
)
def test_published_chart_names_its_image(tmp_path, given, image):
    write_charts("1.2.3", tmp_path, 0, PublishedImage("example.com/net/weave-net", DIGEST))

    items = render({"image": given}, chart=tmp_path / "weave-net-1.2.3.tgz")

    pod = one(items, "DaemonSet")["spec"]["template"]["spec"]
    assert {each["image"] for each in pod["containers"]} == {image}
    with tarfile.open(tmp_path / "weave-net-1.2.3.tgz") as chart:
        # With --reuse-values, name and digest in the values would outlive their release.
        stored = yaml.safe_load(chart.extractfile("weave-net/values.yaml"))["image"]
    assert (stored["repository"], stored["digest"]) == ("weave-net", "")
