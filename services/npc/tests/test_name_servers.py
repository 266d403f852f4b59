"""The trusted resolvers, and the other options of domain names."""

import pytest

from weave_kubernetes.testing.fixtures import server
from weave_model.prefix import Prefix
from weave_npc.cluster.name_servers import NameServers
from weave_npc.config import Config
from weave_runtime.configuration.config import ConfigError, load

__all__ = ["server"]

LISTED = "kube-system/kube-dns", "169.254.20.10"
CACHE, SERVICE = Prefix.parse("169.254.20.10"), Prefix.parse("10.96.0.10")


async def put(server, namespace, name, *addresses, app=""):
    metadata = {"namespace": namespace, "name": name, "labels": {"k8s-app": app}}
    item = {"metadata": metadata, "spec": {"clusterIPs": addresses}}
    await server.put(f"/api/v1/namespaces/{namespace}/services/{name}", item)


async def test_only_the_listed_service_is_trusted_also_while_the_api_server_is_away(server):
    await put(server, "kube-system", "another", "10.96.0.8")
    await put(server, "tenant", "kube-dns", "10.96.0.9")
    await put(server, "kube-system", "kube-dns", "10.96.0.10")
    servers = NameServers(server.client(), LISTED)
    await servers.look()

    server.is_away = True
    await servers.look()

    assert (servers.addresses, servers.problems) == ((SERVICE, CACHE), [])


@pytest.mark.parametrize("name", ["rke2-coredns-rke2-coredns", "coredns"])
async def test_dns_of_the_cluster_is_found_by_its_label_in_its_namespace(server, name):
    await put(server, "kube-system", "another", "10.96.0.8")
    await put(server, "tenant", "kube-dns", "10.96.0.9", app="kube-dns")
    await put(server, "kube-system", name, "10.96.0.10", app="kube-dns")
    servers = NameServers(server.client(), Config(kube_node="n1").name_servers)

    await servers.look()

    of_kubespray = Prefix.parse("169.254.25.10")
    assert (servers.addresses, servers.problems) == ((SERVICE, CACHE, of_kubespray), [])


async def test_service_without_a_cluster_ip_is_a_problem(server):
    await put(server, "kube-system", "kube-dns", "None")
    servers = NameServers(server.client(), LISTED)

    await servers.look()

    assert servers.addresses == (CACHE,)
    assert "no Service kube-system/kube-dns with a cluster IP" in servers.problems[0]


@pytest.mark.parametrize(
    ("argument", "message"),
    [
        ("--name-servers=10.0.0.0/8", "an IP address, or a Service"),
        ("--name-servers=dns.example.org", "an IP address, or a Service"),
        ("--name-servers=10/8", "an IP address, or a Service"),
        ("--name-servers=fe80::1%eth0", "an IP address, or a Service"),
        ("--cluster-domain=.", "a domain such as"),
        ("--names-per-pod=0", "from 1 to"),
        ("--name-queue=65535", "from 0 to 65534"),
    ],
)
def test_wrong_option_is_refused(argument, message):
    with pytest.raises(ConfigError, match=message):
        load(Config, [argument], {"WEAVE_KUBE_NODE": "n1"})
