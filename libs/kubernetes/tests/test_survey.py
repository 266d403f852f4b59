"""Clusters that keep their pod CIDR only in files of the hosts."""

import pytest

from weave_kubernetes import api
from weave_kubernetes.survey import (
    NODES,
    SYSTEM,
    prefixes,
    read_agent_ranges,
    read_pods,
    read_survey,
)
from weave_kubernetes.testing.api_server import node


@pytest.mark.parametrize("chosen", ["", "10.32.0.0/12"])
@pytest.mark.parametrize(
    ("spec", "proxy", "expected"),
    [
        ({}, "", "10.1.0.0/16"),
        ({}, "clusterCIDR: 10.2.0.0/16", "10.2.0.0/16"),
        ({}, "clusterCIDR: fd02::/64", "fd02::/64"),
        ({"podCIDRs": ["10.2.1.0/24"]}, "", ""),
    ],
)
async def test_default_of_microk8s_is_the_last_source(server, chosen, spec, proxy, expected):
    item = node("n1", "192.168.1.1") | {"spec": spec}
    item["metadata"]["labels"] = {"microk8s.io/cluster": "true"}
    await server.put(f"{NODES}/n1", item)
    server.objects[f"{SYSTEM}/configmaps/kube-proxy"] = {"data": {"config.conf": proxy}}

    survey = await read_survey(server.client(), "n1", prefixes(chosen))

    assert survey.pod_cidrs == prefixes(expected)


@pytest.mark.parametrize("chosen", ["", "10.32.0.0/12"])
async def test_settings_and_pods_are_read_among_large_objects(server, monkeypatch, chosen):
    monkeypatch.setattr(api, "MAX_OBJECT_BYTES", 5000)
    large = {"metadata": {"annotations": {"of-a-tenant": "x" * 2000}}}
    pod = large | {"spec": {"nodeName": "n0"}, "status": {"phase": "Running"}}
    for number in range(10):
        await server.put(f"{SYSTEM}/pods/p{number}", pod)
        await server.put(f"{NODES}/n{number}", large)
        spec = {"clusterIP": f"10.96.0.{number}"}
        await server.put(f"{SYSTEM}/services/s{number}", large | {"spec": spec})
    client = server.client()

    assert len((await read_survey(client, "n0", prefixes(chosen))).service_addresses) == 10
    assert len(await read_pods(client, "n0")) == 10
    assert await read_agent_ranges(client, "kube-system", "weave-net") == ()


async def test_port_of_the_api_server_is_that_behind_its_service(server):
    services = "/api/v1/namespaces/default/services"
    await server.put(f"{services}/a", {"spec": {"ports": [{"port": 80, "targetPort": 8080}]}})
    ports = [{"port": 443, "targetPort": 16443}]
    await server.put(f"{services}/kubernetes", {"spec": {"ports": ports}})

    survey = await read_survey(server.client(), "n1")

    assert survey.api_ports == (16443,)
