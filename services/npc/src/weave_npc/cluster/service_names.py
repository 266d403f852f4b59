"""Finds the names of Services by their addresses."""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Iterable
from typing import NamedTuple

import msgspec

from weave_kubernetes.api import ApiAway, ApiClient, ApiRefused
from weave_model.prefix import Prefix
from weave_npc.cluster.objects import Metadata, ObjectCodec, hosts
from weave_npc.core.verdicts.observation import Place

SERVICES = "/api/v1/services"
# An unknown address may belong to a new Service. So the list is read again, but not more often.
REFRESH_S = 60.0
_LIST_S = 3.0

log = logging.getLogger(__name__)


class _Port(msgspec.Struct, rename="camel"):
    port: int
    node_port: int = 0


class _Spec(msgspec.Struct):
    cluster: list[str] | None = msgspec.field(name="clusterIPs", default=None)
    external: list[str] | None = msgspec.field(name="externalIPs", default=None)
    ports: list[_Port] | None = None


class _Ingress(msgspec.Struct):
    ip: str = ""


class _LoadBalancer(msgspec.Struct):
    ingress: list[_Ingress] | None = None


class _Status(msgspec.Struct, rename="camel"):
    load_balancer: _LoadBalancer = msgspec.field(default_factory=_LoadBalancer)


class _Service(msgspec.Struct):
    metadata: Metadata
    spec: _Spec = msgspec.field(default_factory=_Spec)
    status: _Status = msgspec.field(default_factory=_Status)


class _Found(NamedTuple):
    name: str
    places: tuple[Place, ...]
    node_ports: tuple[int, ...]
    cluster_ips: tuple[Prefix, ...]


class ServiceNames:
    """Belongs to one caller, so that nothing stays in memory afterwards."""

    def __init__(self, api: ApiClient) -> None:
        self._api = api
        # Several Services can have one external address, each with other ports.
        self._by_place: dict[Place, str] = {}
        self._by_node_port: dict[int, str] = {}
        self._by_cluster_ip: dict[Prefix, str] = {}
        self._next_s = -math.inf

    async def learn(self, places: Iterable[Place]) -> None:
        """Lists the Services if the name of a place is missing, at most once a minute.

        Names stay unknown while the API server is unreachable.
        """
        now = asyncio.get_running_loop().time()
        if now < self._next_s or all(map(self.name, places)):
            return
        self._next_s = now + REFRESH_S
        codec = ObjectCodec(_Service, _found)
        try:
            async with asyncio.timeout(_LIST_S):
                services, _ = await self._api.pages(SERVICES, codec.page, may_be_stale=True)
        except TimeoutError:
            log.warning("names of Services are unknown: no answer within %d s", _LIST_S)
            return
        except (ApiAway, ApiRefused) as error:
            log.warning("names of Services are unknown: %s", error)
            return
        self._by_place = {place: each.name for each in services for place in each.places}
        self._by_node_port = {port: each.name for each in services for port in each.node_ports}
        self._by_cluster_ip = {ip: each.name for each in services for ip in each.cluster_ips}

    def owner(self, address: Prefix) -> str:
        """The Service with this cluster IP; empty: none is known."""
        return self._by_cluster_ip.get(address, "")

    def name(self, place: Place) -> str:
        """`shop/db`; empty: unknown."""
        return self._by_place.get(place) or self._by_node_port.get(place.port, "")


def _found(raw: _Service) -> _Found:
    spec, balancers = raw.spec, raw.status.load_balancer.ingress or ()
    texts = (*(spec.cluster or ()), *(spec.external or ()), *(each.ip for each in balancers))
    ports = spec.ports or ()
    places = tuple(Place(address, each.port) for address in hosts(texts) for each in ports)
    node_ports = tuple(each.node_port for each in ports if each.node_port)
    name = f"{raw.metadata.namespace}/{raw.metadata.name}"
    return _Found(name, places, node_ports, tuple(hosts(spec.cluster or ())))
