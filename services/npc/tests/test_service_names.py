"""Services are found by each of their addresses, with few requests."""

from __future__ import annotations

from typing import Any

from weave_kubernetes.testing.api_server import FakeApiServer
from weave_kubernetes.testing.fixtures import server
from weave_model.prefix import Prefix
from weave_npc.cluster.service_names import ServiceNames
from weave_npc.core.verdicts.observation import Place

__all__ = ["server"]

SPEC: dict[str, Any] = {
    "clusterIPs": ["10.96.0.10", "fd00:96::a"],
    "externalIPs": ["192.0.2.1"],
    "ports": [{"port": 80, "nodePort": 30080}],
}
BALANCED = {"loadBalancer": {"ingress": [{"ip": "192.0.2.2"}, {"hostname": "db.example"}]}}


def place(address: str, port: int = 80) -> Place:
    return Place(Prefix.parse(address), port)


async def put(server: FakeApiServer, name: str, spec: dict[str, Any]) -> None:
    path = f"/api/v1/namespaces/shop/services/{name}"
    item = {"metadata": {"namespace": "shop", "name": name}, "spec": spec, "status": BALANCED}
    await server.put(path, item)


async def test_service_has_its_name_at_each_address(server: FakeApiServer) -> None:
    await put(server, "db", SPEC)
    names = ServiceNames(server.client())

    await names.learn([place("10.96.0.10")])

    known = ["10.96.0.10", "fd00:96::a", "192.0.2.1", "192.0.2.2"]
    assert {names.name(place(address)) for address in known} == {"shop/db"}
    assert names.name(place("10.99.0.1", 30080)) == "shop/db"
    assert names.name(place("10.99.0.1", 80)) == ""


async def test_services_that_share_an_address_are_told_apart_by_their_ports(
    server: FakeApiServer,
) -> None:
    """For example all load balancers of k3s, which have the addresses of the nodes."""
    await put(server, "web", {"ports": [{"port": 443}]})
    await put(server, "db", {"ports": [{"port": 5432}]})
    names = ServiceNames(server.client())

    await names.learn([place("192.0.2.2", 443)])

    assert names.name(place("192.0.2.2", 443)) == "shop/web"
    assert names.name(place("192.0.2.2", 5432)) == "shop/db"


async def test_services_are_listed_only_for_unknown_places_and_once_a_minute(
    server: FakeApiServer,
) -> None:
    await put(server, "db", {"clusterIPs": ["None"]})
    names = ServiceNames(server.client())

    await names.learn([])
    assert not server.requests
    await names.learn([place("10.96.0.10")])
    await names.learn([place("10.96.0.10")])

    assert len(server.requests) == 1


async def test_names_stay_unknown_without_an_api_server(server: FakeApiServer) -> None:
    names = ServiceNames(server.client())
    server.is_away = True

    await names.learn([place("10.96.0.10")])

    assert names.name(place("10.96.0.10")) == ""
