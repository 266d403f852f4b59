"""The container for gRPC clients on other machines."""

from __future__ import annotations

import pytest

from tests.k8s.rendering import Object, Refused, agent, containers, environment, render
from weave_lab.services import REMOTE
from weave_remote import connections, wiring

ON: Object = {
    "api": {"remote": {"enabled": True, "existingSecret": "mine", "administrators": ["a", "b.c"]}}
}


def test_nothing_listens_for_remote_clients_by_default() -> None:
    assert "remote" not in containers()


def test_remote_clients_reach_a_container_without_privileges() -> None:
    found = containers(ON)["remote"]

    context = found["securityContext"]
    assert context["runAsUser"] == REMOTE.uid
    assert context["capabilities"] == {"drop": ["ALL"]}
    assert found["ports"][0]["containerPort"] == 6790
    assert environment(found)["WEAVE_REMOTE_ADMINISTRATORS"] == "a,b.c"


def test_only_this_container_gets_the_certificates() -> None:
    (volume,) = (each for each in agent(ON)["volumes"] if each["name"] == "remote-certificates")
    holders = [
        name
        for name, container in containers(ON).items()
        for mount in container["volumeMounts"]
        if mount["name"] == volume["name"]
    ]

    assert volume["secret"]["secretName"] == "mine"
    assert holders == ["remote"]


def test_network_does_not_wait_for_the_certificates() -> None:
    (volume,) = (each for each in agent(ON)["volumes"] if each["name"] == "remote-certificates")

    assert volume["secret"]["optional"] is True


def test_one_client_cannot_use_up_the_memory_of_the_container() -> None:
    unfinished_requests = (
        connections.MAX_CONNECTIONS_OF_CLIENT
        * wiring.LIMITS["grpc.max_concurrent_streams"]
        * wiring.LIMITS["grpc.max_receive_message_length"]
    )

    limit = containers(ON)["remote"]["resources"]["limits"]["memory"]
    assert limit.endswith("Mi")
    assert unfinished_requests * 1.5 < int(limit.removesuffix("Mi")) << 20


@pytest.mark.parametrize("name", ["", "a b", "a,b"])
def test_name_that_no_certificate_can_have_is_refused(name: str) -> None:
    remote = {"enabled": True, "existingSecret": "mine", "administrators": [name]}

    with pytest.raises(Refused, match="administrators"):
        render({"api": {"remote": remote}})
