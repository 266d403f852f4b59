"""A real API server for a lab, and what kubelets would write to it."""

from __future__ import annotations

import contextlib
import json
import socket
import ssl
from collections.abc import Iterator
from dataclasses import dataclass
from http.client import HTTPSConnection
from pathlib import Path

from pyroute2 import netns

from bench.plugin import BenchError
from bench.scale import cluster
from bench.scale.cluster import Object
from tests.k8s import lone_api_server
from tests.lab.spaces import Space, underlay
from tests.waiting import wait_until
from weave_lab import Lab, Node, layout

PODS = "/api/v1/namespaces/default/pods"
POLICIES = "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies"
_HOST = f"{layout.UNDERLAY_IPV4}.{layout.WIRE_HOST}"
_ACCOUNTS = "/api/v1/namespaces/default/serviceaccounts"
_TIMEOUT_S = 60


@dataclass(frozen=True, slots=True)
class Session:
    """An open connection. A caller can do something else between `send` and `answer`."""

    connection: HTTPSConnection
    token: str

    def send(self, method: str, path: str, item: Object | None = None) -> None:
        kind = "merge-patch+json" if method == "PATCH" else "json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": f"application/{kind}"}
        self.connection.request(method, path, json.dumps(item) if item else None, headers)

    def answer(self) -> Object:
        """Raises BenchError if the server has refused the request."""
        response = self.connection.getresponse()
        found: Object = json.load(response)
        if response.status >= 300:
            raise BenchError(f"the API server has refused a request: {found.get('message')}")
        return found


@dataclass(frozen=True, slots=True)
class Api:
    """`address` has host and port."""

    space: Space
    address: str
    token: str
    kubeconfig: Path
    context: ssl.SSLContext

    @contextlib.contextmanager
    def session(self) -> Iterator[Session]:
        connection = HTTPSConnection(self.address, context=self.context, timeout=_TIMEOUT_S)
        with contextlib.closing(connection):
            self.space.call(connection.connect)
            connection.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            yield Session(connection, self.token)

    def request(self, method: str, path: str, item: Object | None = None) -> Object:
        """Raises BenchError."""
        with self.session() as session:
            session.send(method, path, item)
            return session.answer()

    def has(self, path: str) -> bool:
        try:
            self.request("GET", path)
        except BenchError:
            return False
        return True


@contextlib.contextmanager
def running(lab: Lab) -> Iterator[Api]:
    """It has the Nodes of the lab, and takes Pods."""
    folder = lab.layout.account_dir
    folder.mkdir()
    with contextlib.ExitStack() as stack:
        netns.pushns(lab.layout.wire_netns)
        try:
            server = stack.enter_context(lone_api_server.running(folder, _HOST))
        finally:
            netns.popns()
        (folder / "token").write_text(server.token)
        address = server.url.removeprefix("https://")
        context = ssl.create_default_context(cafile=folder / "ca.crt")
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        api = Api(underlay(lab), address, server.token, folder / "kubeconfig", context)
        wait_until(lambda: api.has("/api/v1/namespaces/default"))
        api.request("POST", _ACCOUNTS, {"metadata": {"name": "default"}})
        for node in lab.nodes():
            made = cluster.node(node.name, node.address)
            # They would say that weave-net has run here before.
            del made["status"]["conditions"]
            api.request("POST", "/api/v1/nodes", made)
        yield api


def pod(name: str, node: Node, labels: dict[str, str]) -> Object:
    """A pod that is scheduled, but has no address yet."""
    spec = {"nodeName": node.name, "containers": [{"name": "main", "image": "none"}]}
    return {"metadata": {"name": name, "labels": labels}, "spec": spec}


def status(node: Node, address: str) -> Object:
    """The patch of the kubelet after ADD."""
    addresses = {"podIP": address, "podIPs": [{"ip": address}], "hostIP": node.address}
    return {"status": {"phase": "Running", **addresses}}
