"""Clusters that keep their pod CIDR only in files of the hosts."""

import pytest

from weave_kubernetes.survey import NODES, SYSTEM, prefixes, read_survey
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
