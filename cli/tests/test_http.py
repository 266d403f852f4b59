"""Weave Net's read-only HTTP interface."""

import asyncio
import json
from contextlib import closing
from http.client import HTTPConnection

import grpc
import pytest

from weave_cli.http import Config, StatusServer
from weave_runtime.configuration.config import ConfigError, load
from weave_runtime.network.http import HttpServer


@pytest.fixture
async def get(node):
    def request(path, method="GET", **headers):
        with closing(HTTPConnection("127.0.0.1", server.port, timeout=30)) as connection:
            connection.request(method, path, headers=headers)
            answer = connection.getresponse()
            return answer.status, answer.read().decode()

    async with HttpServer("127.0.0.1:0", ready=lambda: "no ring") as router:
        options = {"http_addr": f"127.0.0.1:{router.port}", "run_dir": node.run_dir}
        async with StatusServer(Config(status_http_addr="127.0.0.1:0", **options)) as server:
            yield lambda *words, **headers: asyncio.to_thread(request, *words, **headers)


@pytest.mark.parametrize("path", ["status", "status/peers", "status/ipam", "report"])
async def test_a_page_has_the_text_of_the_command(get, weave, path):
    assert await get(f"/{path}") == (200, weave(*path.split("/")).out)


async def test_ip_lists_the_addresses_of_each_container(get, weave):
    last = json.loads(weave("ps", "-o", "json").out)[-1]

    owned = json.loads((await get("/ip"))[1])["owned"]

    assert {"containerid": last["id"], "addrs": last["addresses"]} in owned
    assert await get(f"/ip/{last['id']}") == (200, " ".join(last["addresses"]))
    assert await get("/ip/nosuch") == (200, "")


async def test_faults_of_services_give_503(get, node):
    node.fail("ipam", "GetStatus", grpc.StatusCode.UNAVAILABLE, "down")

    assert (await get("/status"))[0] == 503
    assert await get("/readyz") == (503, "no ring\n")


async def test_other_requests_reach_no_service(get, node):
    assert (await get("/ip/x", "DELETE"))[0] == 405
    assert (await get("/status/x"))[0] == 404
    assert (await get("/report", Host="example.com:6784"))[0] == 403
    assert not node.requests


@pytest.mark.parametrize("address", [":6784", "0.0.0.0:6784"])
def test_it_listens_only_on_loopback(address):
    with pytest.raises(ConfigError, match="loopback"):
        load(Config, [], {"WEAVE_STATUS_HTTP_ADDR": address})
