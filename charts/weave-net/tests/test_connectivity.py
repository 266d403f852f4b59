"""templates/tests/connectivity.yaml."""

from __future__ import annotations

import pytest

from tests.k8s.rendering import one, render

NAME = "weave-net-test"


def test_test_pod_runs_in_the_pod_network() -> None:
    pod = one(render(), "Pod", NAME)

    assert pod["metadata"]["annotations"]["helm.sh/hook"] == "test"
    assert "hostNetwork" not in pod["spec"]
    # `helm test --logs` reads the log of the pod afterwards.
    assert "hook-succeeded" not in pod["metadata"]["annotations"]["helm.sh/hook-delete-policy"]


def test_server_runs_on_each_node_with_an_agent() -> None:
    values = {"nodeSelector": {"pool": "workers"}, "tolerations": [{"key": "gpu"}]}
    server = one(render(values), "DaemonSet", NAME)["spec"]["template"]["spec"]

    assert "hostNetwork" not in server
    assert server["nodeSelector"]["pool"] == "workers"
    assert server["tolerations"][0] == {"key": "gpu"}


def test_test_pods_meet_the_restricted_standard() -> None:
    items = render()
    server = one(items, "DaemonSet", NAME)["spec"]["template"]["spec"]

    for pod in (server, one(items, "Pod", NAME)["spec"]):
        assert pod["securityContext"]["runAsNonRoot"] is True
        assert pod["securityContext"]["seccompProfile"] == {"type": "RuntimeDefault"}
        context = pod["containers"][0]["securityContext"]
        assert context["capabilities"] == {"drop": ["ALL"]}
        assert context["allowPrivilegeEscalation"] is False


def test_server_falls_back_to_ipv4():
    server = one(render(), "DaemonSet", NAME)

    command = server["spec"]["template"]["spec"]["containers"][0]["command"]
    assert "for all in :: 0.0.0.0;" in command[-1]


@pytest.mark.parametrize(
    ("api_server", "given"),
    [("10.0.0.1:6443", True), ("127.0.0.1:6443", False), ("localhost:6443", False)],
)
def test_test_pod_asks_no_api_server_at_an_address_of_the_host(
    api_server: str, *, given: bool
) -> None:
    pod = one(render({"kubernetes": {"apiServer": api_server}}), "Pod", NAME)

    assert ("env" in pod["spec"]["containers"][0]) is given
