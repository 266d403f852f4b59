"""Containers and clients that their engine has not described yet, or never will."""

from collections import defaultdict
from ipaddress import IPv4Network
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from weave.host.v1.state_pb2 import Container
from weave_host.core.lookup import Client
from weave_host.core.names import NO_PROJECT, UNKNOWN_PROJECT, Table
from weave_host.names.clients import Clients
from weave_host.names.own import OwnNames
from weave_host.network import Item
from weave_host.podman import inspector

KEY = "weave-podman/c1/eth0"
DOCKER0, PRIVATE = IPv4Network("172.17.0.0/16"), IPv4Network("172.18.0.0/16")


@pytest.fixture
def containers():
    key = {"network": "weave-podman", "container_id": "c1", "interface": "eth0"}
    return SimpleNamespace(
        attached={KEY: Item(attachment={"key": key, "addresses": ["10.32.0.2/32"]})},
        details=defaultdict(Container, {KEY: Container(aliases=["db"])}),
        listeners=[],
        refresh=AsyncMock(),
    )


def test_name_of_a_starting_container_belongs_to_no_project(containers):
    [entry] = OwnNames(containers, "weave.local").entries()

    assert (entry.name, entry.project) == ("db.weave.local", NO_PROJECT)


async def test_container_that_podman_does_not_list_is_not_inspected(containers, monkeypatch):
    async def podman(*words):
        assert "inspect" not in words
        return ""

    monkeypatch.setattr(inspector.shutil, "which", str)
    monkeypatch.setattr(inspector.programs, "run", podman)

    await inspector.Inspector(containers, "weave.local").inspect()

    assert containers.details[KEY].project == NO_PROJECT


@pytest.mark.parametrize(
    ("source", "client"),
    [
        ("172.17.0.1", Client(is_host=True)),
        ("172.17.0.5", Client()),
        ("172.18.0.5", Client(project=UNKNOWN_PROJECT)),
        ("192.0.2.5", None),
    ],
)
def test_only_a_client_that_may_be_of_compose_waits_for_its_project(containers, source, client):
    bridges = {DOCKER0: False, PRIVATE: False}
    docker = SimpleNamespace(bridges=bridges, default_bridge=[DOCKER0], inspected={})
    own, podman = OwnNames(containers, "weave.local"), SimpleNamespace(names={})
    clients = Clients(containers, own, Table("weave.local"), docker, podman, "172.17.0.1")
    clients.update()

    assert clients.find(source) == client
