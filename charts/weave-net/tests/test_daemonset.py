"""templates/daemonset.yaml."""

from __future__ import annotations

from typing import Any

import pytest

from tests.k8s.rendering import Refused, agent, containers, environment, one, render
from weave_lab import services

SERVICES = {"gossip": 56786, "ipam": 56787, "router": 56784, "npc": 56781, "cni-shim": 0}


def test_each_service_is_a_container_with_its_own_uid() -> None:
    found = containers()

    uids = {name: found[name]["securityContext"]["runAsUser"] for name in SERVICES}
    assert uids == SERVICES
    lab = {service.name: service.gid for service in (*services.SERVICES, services.NPC)}
    # In the image, the group of each user has the same number.
    groups = {name: found[name]["securityContext"].get("runAsGroup", uids[name]) for name in uids}
    assert groups == {name: lab[name] for name in SERVICES}


def test_kubectl_exec_without_a_container_runs_where_root_reaches_all_services() -> None:
    template = one(render(), "DaemonSet")["spec"]["template"]

    default = template["metadata"]["annotations"]["kubectl.kubernetes.io/default-container"]
    assert containers()[default]["securityContext"]["runAsUser"] == 0


def test_nothing_is_privileged_and_capabilities_are_the_least() -> None:
    added = {}
    for name, container in containers().items():
        context = container["securityContext"]
        assert "privileged" not in context
        assert context["readOnlyRootFilesystem"] is True
        assert context["capabilities"]["drop"] == ["ALL"]
        added[name] = context["capabilities"].get("add", [])

    assert added == {
        "init": ["CHOWN", "FOWNER"],
        "gossip": [],
        "ipam": [],
        "router": ["NET_ADMIN", "SYS_ADMIN"],
        "npc": ["NET_ADMIN"],
        "cni-shim": ["DAC_OVERRIDE", "NET_ADMIN"],
        "weave": [],
    }


def test_only_services_with_capabilities_may_gain_privileges_which_kubernetes_asks_for() -> None:
    kept = {
        name
        for name, container in containers().items()
        if container["securityContext"].get("allowPrivilegeEscalation") is not False
    }

    assert kept == {"router", "npc"}


@pytest.mark.parametrize(
    ("volume", "services"),
    [("api-access", {"gossip", "npc", "weave"}), ("mesh-secret", {"gossip"})],
)
def test_credentials_reach_only_the_services_that_use_them(volume: str, services: set[str]) -> None:
    holders = {
        name
        for name, container in containers().items()
        for mount in container["volumeMounts"]
        if mount["name"] == volume
    }

    assert holders == services
    assert agent()["automountServiceAccountToken"] is False


@pytest.mark.parametrize(
    ("name", "port"),
    [("gossip", 6786), ("ipam", 6787), ("router", 6784), ("npc", 6781), ("cni-shim", 6788)],
)
def test_probes_ask_over_loopback(name: str, port: int) -> None:
    container = containers()[name]

    for probe, path in (("readinessProbe", "/readyz"), ("livenessProbe", "/healthz")):
        request = container[probe]["httpGet"]
        assert request == {"host": "127.0.0.1", "port": port, "path": path}


def test_every_node_gets_an_agent_before_all_else() -> None:
    pod = agent()

    assert pod["priorityClassName"] == "system-node-critical"
    assert pod["tolerations"] == [{"operator": "Exists"}]
    assert pod["hostNetwork"] is True


def test_namespaces_of_later_pods_reach_the_router() -> None:
    mounts = {mount["name"]: mount for mount in containers()["router"]["volumeMounts"]}

    assert mounts["netns"]["mountPropagation"] == "HostToContainer"
    assert mounts["proc-sys-net"]["mountPath"] == "/host/proc/sys/net"
    assert environment(containers()["router"])["WEAVE_PROC_SYS"] == "/host/proc/sys"


@pytest.mark.parametrize(
    ("value", "mode"), [("permissive", "permissive"), (True, "on"), ({"mode": True}, "on")]
)
def test_router_gets_the_mode_of_encryption(value: object, mode: str) -> None:
    """YAML reads `on` without quotes as true."""
    found = containers({"encryption": value})

    assert environment(found["router"])["WEAVE_ENCRYPTION"] == mode


@pytest.mark.parametrize(
    ("values", "reserves"),
    [
        ({}, "true"),
        ({"reserveMtu": False}, "false"),
        ({"encryption": {"mode": "on"}}, "true"),
        ({"encryption": {"mode": "on", "reserveMtu": False}}, "false"),
        ({"direct": True}, "false"),
        ({"fastPath": "auto"}, "false"),
        ({"mesh": {"secret": {"enabled": False}}}, "false"),
    ],
)
def test_mtu_is_reserved_where_encryption_can_be_turned_on(
    values: dict[str, object], reserves: str
) -> None:
    assert environment(containers(values)["router"])["WEAVE_RESERVE_MTU"] == reserves


def test_long_form_of_encryption_needs_a_mode() -> None:
    """It replaces the short form in an upgrade. A default mode would turn encryption off."""
    with pytest.raises(Refused, match="mode"):
        render({"encryption": {"reserveMtu": False}})


def test_trusted_subnets_reach_the_router_and_the_writer_of_events() -> None:
    found = containers({"encryption": "on", "trustedSubnets": ["10.0.1.0/24", "fd00::/64"]})

    assert environment(found["router"])["WEAVE_TRUSTED_SUBNETS"] == "10.0.1.0/24,fd00::/64"
    assert environment(found["gossip"])["WEAVE_KUBE_TRUSTED_SUBNETS"] == "10.0.1.0/24,fd00::/64"


def test_ranges_of_both_families_reach_all_services_that_need_them() -> None:
    found = containers({"ipam": {"ranges": ["10.32.0.0/12", "fd32::/48"]}})

    for name in ("gossip", "ipam", "router"):
        assert environment(found[name])["IPALLOC_RANGE"] == "10.32.0.0/12,fd32::/48"


@pytest.mark.parametrize(
    ("cni", "chain"),
    [
        ({}, "portmap,bandwidth"),
        ({"bandwidth": False}, "portmap"),
        ({"hostPort": False}, "bandwidth"),
        ({"hostPort": False, "bandwidth": False}, "none"),
    ],
)
def test_reference_plugins_are_chained(cni: dict[str, Any], chain: str | None) -> None:
    assert environment(containers({"cni": cni})["cni-shim"]).get("WEAVE_CHAIN") == chain


def test_other_configurations_are_set_aside_where_that_is_asked_for() -> None:
    asked = environment(containers({"cni": {"exclusive": True}})["cni-shim"])

    assert asked["WEAVE_EXCLUSIVE"] == "true"
    assert "WEAVE_EXCLUSIVE" not in environment(containers({})["cni-shim"])


def test_a_redis_runs_beside_the_services_where_none_is_given() -> None:
    found = containers({"store": {"type": "redis"}})

    command = found["redis"]["command"]
    assert found["redis"]["restartPolicy"] == "Always"
    assert command[command.index("--appendfsync") + 1] == "always"
    assert found["init"]["args"] == ["--redis"]
    url = "unix:///run/weave/redis/redis.sock"
    assert environment(found["ipam"])["WEAVE_STORE_URL"] == url


def test_a_given_redis_is_used() -> None:
    url = "redis://redis.example:6379/0"
    found = containers({"store": {"type": "redis", "redis": {"url": url}}})

    assert "redis" not in found
    assert environment(found["gossip"])["WEAVE_STORE_URL"] == url


def test_an_address_with_a_password_comes_from_a_secret() -> None:
    found = containers({"store": {"type": "redis", "redis": {"existingSecret": "my-redis"}}})

    assert "redis" not in found
    assert "args" not in found["init"]
    for name in ("gossip", "ipam", "router"):
        (entry,) = (item for item in found[name]["env"] if item["name"] == "WEAVE_STORE_URL")
        assert entry["valueFrom"] == {"secretKeyRef": {"name": "my-redis", "key": "url"}}


def test_services_that_may_share_a_store_know_their_node() -> None:
    found = containers()

    for name in ("gossip", "router"):
        (entry,) = (item for item in found[name]["env"] if item["name"] == "WEAVE_NICKNAME")
        assert entry["valueFrom"]["fieldRef"]["fieldPath"] == "spec.nodeName"


def test_the_secret_comes_as_a_file_never_as_an_argument() -> None:
    assert containers()["gossip"]["args"] == ["--password-file=/etc/weave/mesh/password"]
    without = {"mesh": {"secret": {"enabled": False}}}
    assert "args" not in containers(without)["gossip"]
    optional = {"mesh": {"secret": {"required": False}}}
    assert containers(optional)["gossip"]["args"][1:] == ["--password-optional"]


def test_a_roll_out_is_bounded() -> None:
    spec = one(render({"maxUnavailable": "10%"}), "DaemonSet")["spec"]

    assert spec["updateStrategy"]["rollingUpdate"] == {"maxUnavailable": "10%"}
    assert spec["minReadySeconds"] == 5


def test_extra_environment_reaches_all_services() -> None:
    found = containers({"extraEnv": [{"name": "TZ", "value": "UTC"}]})

    assert all(environment(found[name])["TZ"] == "UTC" for name in SERVICES)


def test_without_network_policy_no_service_waits_for_it() -> None:
    found = containers({"networkPolicy": {"enabled": False}})

    assert "npc" not in found
    assert "EXPECT_NPC" not in environment(found["cni-shim"])
    assert environment(containers()["cni-shim"])["EXPECT_NPC"] == "true"


def test_policies_are_removed_where_they_are_turned_off() -> None:
    """The table of npc stays in force without npc."""
    found = containers({"networkPolicy": {"enabled": False}})["no-policies"]

    assert found["command"][-1] == "--turned-off"
    assert found["securityContext"]["capabilities"] == {"drop": ["ALL"], "add": ["NET_ADMIN"]}
    assert "no-policies" not in containers()


def test_each_pod_can_pull_the_image() -> None:
    items = render({"image": {"pullSecrets": ["registry"]}})
    specs = [
        item["spec"]["template"]["spec"] if "template" in item["spec"] else item["spec"]
        for item in items
        if item["kind"] in ("DaemonSet", "Job", "Pod")
    ]

    assert len(specs) == 8
    assert all(spec["imagePullSecrets"] == [{"name": "registry"}] for spec in specs)


def test_values_that_look_like_numbers_stay_texts() -> None:
    values = {
        "image": {"pullSecrets": ["1"]},
        "mesh": {"connLimit": 1_000_000, "secret": {"existingSecret": "2"}},
        "store": {"type": "redis", "redis": {"existingSecret": "3"}},
        "priorityClassName": "4",
        "cni": {"confDir": "/etc/[cni]"},
    }
    pod, gossip = agent(values), containers(values)["gossip"]
    volumes = {each["name"]: each for each in pod["volumes"]}
    sources = [each.get("valueFrom", {}).get("secretKeyRef") for each in gossip["env"]]
    secrets = [source["name"] for source in sources if source]

    assert pod["imagePullSecrets"] == [{"name": "1"}]
    assert volumes["mesh-secret"]["secret"]["secretName"] == "2"
    assert sorted(secrets) == ["2", "3"]
    assert pod["priorityClassName"] == "4"
    assert volumes["cni-conf"]["hostPath"]["path"] == "/etc/[cni]"
    assert environment(gossip)["CONN_LIMIT"] == "1000000"


def test_agent_resolves_names_without_the_pod_network() -> None:
    """The API server can have a name, and the DNS servers of the cluster are pods."""
    assert agent()["dnsPolicy"] == "Default"


@pytest.mark.parametrize(
    ("image", "reference"),
    [
        (
            {"repository": "registry:5000/net/weave-net", "tag": "1.0"},
            "registry:5000/net/weave-net:1.0",
        ),
        (
            {"tag": f"1.0@sha256:{'0' * 64}"},
            f"docker.io/library/weave-net:1.0@sha256:{'0' * 64}",
        ),
        ({"repository": "weave-net", "tag": "1.0"}, "docker.io/library/weave-net:1.0"),
    ],
)
def test_image_can_have_a_registry_and_a_digest(image: dict[str, str], reference: str) -> None:
    assert containers({"image": image})["gossip"]["image"] == reference


def test_multicast_is_on_unless_it_is_turned_off() -> None:
    off = containers({"multicast": {"enabled": False}})

    assert environment(containers()["router"])["WEAVE_MULTICAST"] == "true"
    assert environment(off["router"])["WEAVE_MULTICAST"] == "false"


def test_image_of_redis_names_its_registry():
    """CRI-O refuses a short name on a host with several search registries."""
    assert containers({"store": {"type": "redis"}})["redis"]["image"].startswith("docker.io/")
