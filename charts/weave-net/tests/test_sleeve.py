"""The pods that encrypt packets where the kernel has no WireGuard."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from tests.k8s.rendering import CHART, Object, containers, environment, one, render
from weave_lab.services import ROUTER_ID, SLEEVE_ID

ENCRYPTED: Object = {"encryption": "permissive"}
FOLDERS = (Path(CHART).parents[1] / "images" / "make-folders").read_text()


def sleeve() -> Object:
    """The specification of the DaemonSet."""
    spec: Object = one(render(ENCRYPTED), "DaemonSet", "weave-net-sleeve")["spec"]
    return spec


@pytest.mark.parametrize("value", ["off", False])
def test_nothing_of_it_runs_without_encryption(value: object) -> None:
    names = {each["metadata"]["name"] for each in render({"encryption": value})}

    assert "weave-net" in names
    assert "weave-net-sleeve" not in names
    assert "WEAVE_SLEEVE_SOCKET" not in environment(containers()["router"])


def test_process_has_no_privilege_and_no_account() -> None:
    pod = sleeve()["template"]["spec"]
    (container,) = pod["containers"]

    assert not pod["automountServiceAccountToken"]
    assert container["securityContext"] == {
        "runAsUser": SLEEVE_ID,
        "runAsNonRoot": True,
        "allowPrivilegeEscalation": False,
        "readOnlyRootFilesystem": True,
        "capabilities": {"drop": ["ALL"]},
    }


def test_process_reaches_only_the_socket_that_the_router_opens_for_it() -> None:
    pod = sleeve()["template"]["spec"]
    (mount,) = pod["containers"][0]["volumeMounts"]
    (volume,) = pod["volumes"]
    folder = volume["hostPath"]["path"]

    assert mount["mountPath"] == folder
    given = environment(containers(ENCRYPTED)["router"])["WEAVE_SLEEVE_SOCKET"]
    assert given == f"{folder}/router.sock"
    assert f"install -d -o {ROUTER_ID} -g {SLEEVE_ID} -m 0750 {folder}\n" in FOLDERS


def test_update_replaces_a_process_only_when_the_next_one_waits() -> None:
    assert sleeve()["updateStrategy"]["rollingUpdate"] == {"maxSurge": "100%", "maxUnavailable": 0}
    # Two pods of a node cannot have the same port.
    assert "ports" not in sleeve()["template"]["spec"]["containers"][0]


def test_pods_are_no_agents() -> None:
    agent = one(render(ENCRYPTED), "DaemonSet")["spec"]["selector"]["matchLabels"]

    assert not agent.items() <= sleeve()["template"]["metadata"]["labels"].items()


def test_router_has_a_device_file_that_only_it_can_open() -> None:
    found = containers(ENCRYPTED)

    for name in ("init", "router"):
        mounts = {each["name"]: each["mountPath"] for each in found[name]["volumeMounts"]}
        assert mounts["tun"] == "/dev/net"
    assert found["init"]["args"] == ["--tun"]
    assert found["init"]["securityContext"]["capabilities"]["add"] == ["CHOWN", "FOWNER", "MKNOD"]
    assert re.search(rf"mknod -m 0600 /dev/net/tun .*\n *chown {ROUTER_ID}:", FOLDERS)
