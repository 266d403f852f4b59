"""Docker 20.10 on one host and Docker 28 on the other, with room for isolated subnets."""

from __future__ import annotations

import contextlib
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.lab.plain_hosts import (
    allocated,
    plain_hosts,
    start,
    succeeds_soon,
    wait_for_hello,
)
from tests.waiting import wait_until
from weave_lab.engines import Docker, shell

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.nightly, pytest.mark.timeout(600)]

DEFAULT = "10.32.0.0/16,fd00:32::/80"
# What Weave Net 2.8.1 answers.
OLD_PLUGIN = """
import asyncio, pathlib
from weave_host import plugin_server
spaces = {"LocalDefaultAddressSpace": "weavelocal", "GlobalDefaultAddressSpace": "weaveglobal"}
pool = {"PoolID": "p", "Pool": "10.32.0.0/12"}
pool["Data"] = {"com.docker.network.gateway": pool["Pool"]}
asyncio.run(plugin_server.serve(pathlib.Path("/run/docker/plugins/weavemesh.sock"), {
    "Plugin.Activate": {"Implements": ["NetworkDriver", "IpamDriver"]},
    "IpamDriver.GetCapabilities": {"RequiresMACAddress": False},
    "IpamDriver.GetDefaultAddressSpaces": spaces,
    "IpamDriver.RequestPool": pool,
    "IpamDriver.ReleasePool": {},
    "IpamDriver.ReleaseAddress": {},
    "NetworkDriver.GetCapabilities": {"Scope": "local"},
    "NetworkDriver.CreateNetwork": {},
    "NetworkDriver.DeleteNetwork": {},
}))
"""
CREATE = "docker network create -d weavemesh --ipam-driver weavemesh"


@contextlib.contextmanager
def two_releases(name):
    with plain_hosts(name, IPALLOC_DEFAULT_SUBNET=DEFAULT) as lab:
        started = list(map(Docker, lab.nodes(), ("bookworm", "forky")))
        for daemon in started:
            daemon.start()
        yield started
        for daemon in started:
            daemon.stop()


@pytest.fixture(scope="module")
def daemons():
    with two_releases("t-networks") as started:
        yield started


@pytest.fixture
def hosts(daemons):
    nodes = [daemon.node for daemon in daemons]
    for node in nodes:
        succeeds_soon(node, "docker network inspect weave")
    yield nodes
    for node in nodes:
        shell(node, "docker ps -aq | xargs -r docker rm -f")
    wait_until(lambda: not any(map(allocated, nodes)), 150)


def addresses(node, name, network="weave"):
    fields = "{{.IPAddress}} {{.GlobalIPv6Address}}"
    template = f'{{{{with index .NetworkSettings.Networks "{network}"}}}}{fields}{{{{end}}}}'
    return shell(node, f"docker inspect -f '{template}' {name}").split()


def meet_old_plugin(daemon):
    node = daemon.node
    node.stop("host")
    daemon.stop()
    command = [*node.enter(), sys.executable, "-c", OLD_PLUGIN]
    with subprocess.Popen(command, env=node.environment()) as plugin:
        try:
            daemon.start()
            shell(node, f"docker network rm weave; {CREATE} --subnet 10.32.0.0/12 old")
            shell(node, "docker network rm old")
        finally:
            plugin.kill()
    node.start("host")
    succeeds_soon(node, "docker network inspect weave")


@pytest.mark.parametrize("index", [0, 1])
def test_driver_serves_a_dockerd_that_remembers_weave_net(hosts, daemons, index):
    node, other = hosts[index], hosts[1 - index]
    meet_old_plugin(daemons[index])
    ipv4, ipv6 = f"10.32.7.{index}", f"fd00:32::7:{index}"
    options = ["", "", f"--ip {ipv4}", f"--ip6 {ipv6}", "--mac-address 02:00:00:00:00:07"]

    with ThreadPoolExecutor(5) as pool:
        list(pool.map(lambda n: start(node, f"c{n}", f"--restart always {options[n]}"), range(5)))

    def assert_all_answer():
        found = [each for n in range(5) for each in addresses(node, f"c{n}")]
        assert (len(set(found)), found[4], found[7]) == (10, ipv4, ipv6)
        assert allocated(node) == sorted(found[::2])
        for address in found:
            wait_for_hello(other, address)

    assert_all_answer()
    daemons[index].stop()
    daemons[index].start()
    succeeds_soon(node, "test $(docker ps -q --filter status=running | wc -l) = 5")
    assert_all_answer()
