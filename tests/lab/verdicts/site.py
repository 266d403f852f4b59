"""A lab that records all connections, and whose pods, Services and policies change quickly."""

from __future__ import annotations

import contextlib
import http.client
import json
import ssl
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from tests.disturbances.site import VARIANTS
from tests.lab import chart_values
from tests.lab.encryption import encrypted_lab
from tests.lab.kubernetes import PODS, POLICIES, cluster_with_npc, pod_object
from tests.lab.spaces import host
from tests.waiting import wait_until
from weave.diagnosis.v1.diagnosis_pb2 import WhyRequest, WhyResponse
from weave.npc.v1 import npc_pb2
from weave_cli.diagnosis.why.command import diagnose
from weave_cli.policies.record.joining import Joined, join
from weave_client import Node, NotFound
from weave_lab import Lab, Pod

_VARIABLES = chart_values.VARIABLES | {"IPALLOC_RANGE": "10.32.0.0/12,fd00:32::/64"}
_CALL_S = 30


class Site:
    """Each change returns when it is in the kernels of all nodes."""

    def __init__(self, lab: Lab, clients: Mapping[str, Node]) -> None:
        self.lab = lab
        self.clients = clients
        self._policies = ["only-web"]
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._tls.check_hostname, self._tls.verify_mode = False, ssl.CERT_NONE

    @contextlib.contextmanager
    def pods(self, wanted: Mapping[str, tuple[str, Mapping[str, str]]]) -> Iterator[dict[str, Pod]]:
        """`wanted` has the node and the labels for each name."""

        def add(name: str) -> Pod:
            node, labels = wanted[name]
            item = pod_object(node, name, "")
            item["metadata"]["labels"] = labels
            self._request("POST", PODS, item)
            return self.lab.node(node).add_pod(name, f"uid-{name}")

        def remove(name: str) -> None:
            self.lab.node(wanted[name][0]).delete_pod(name)
            self._request("DELETE", f"{PODS}/{name}")

        with ThreadPoolExecutor() as pool:
            made = dict(zip(wanted, pool.map(add, wanted), strict=True))
            try:
                wait_until(lambda: all(map(self._is_known, made.values())))
                yield made
            finally:
                list(pool.map(remove, wanted))

    def enforce(self, specs: Iterable[Mapping[str, Any]]) -> None:
        """Replaces all NetworkPolicies."""
        for name in self._policies:
            self._request("DELETE", f"{POLICIES}/{name}")
        self._policies = []
        self._await_policies()
        for number, spec in enumerate(specs):
            self._policies.append(f"p{number}")
            metadata = {"namespace": "default", "name": f"p{number}"}
            self._request("POST", POLICIES, {"metadata": metadata, "spec": spec})
        self._await_policies()
        for client in self.clients.values():
            client.npc.Verify(npc_pb2.VerifyRequest(), timeout=_CALL_S)

    def serve(self, services: Mapping[str, Sequence[Pod]]) -> None:
        """Leads each IPv4 address to its pods in turn, and keeps the port."""
        rules = "".join(
            f"ip daddr {address} dnat to numgen inc mod {len(pods)} map"
            f" {{ {', '.join(f'{at}: {pod.addresses[0]}' for at, pod in enumerate(pods))} }}; "
            for address, pods in services.items()
        )
        chain = f"chain services {{ type nat hook prerouting priority dstnat; {rules} }};"
        table = "table ip kube-proxy"
        for node in self.lab.nodes():
            host(node).run("nft", f"add {table}; delete {table}; {table} {{ {chain} }}")

    def why(self, source: Pod, address: str, port: object, *, live: bool = False) -> WhyResponse:
        """As the node of the source answers."""
        own = source.addresses[":" in address]
        request = WhyRequest(source=own, destination=address, port=str(port), live=live)
        return diagnose(self.clients[source.node.name], request)

    def record(self) -> Joined:
        """With all connections that have begun so far."""
        now_s, records = time.time(), []

        def is_current() -> bool:
            records[:] = (each.record(explain=True) for each in self.clients.values())
            return all(each.namespaces and each.until.timestamp() > now_s for each in records)

        wait_until(is_current)
        return join(records)

    def _is_known(self, pod: Pod) -> bool:
        name = f"default/{pod.name}"
        with contextlib.suppress(NotFound):
            return all(each.explain(name, name) for each in self.clients.values())
        return False

    def _await_policies(self) -> None:
        def counts() -> set[int]:
            request = npc_pb2.GetStatusRequest()
            return {
                e.npc.GetStatus(request, timeout=_CALL_S).policies for e in self.clients.values()
            }

        wait_until(lambda: counts() == {len(self._policies)}, state=counts)

    def _request(self, method: str, path: str, item: object = None) -> None:
        def send() -> None:
            line = http.client.HTTPSConnection("10.99.0.254", 6443, context=self._tls)
            with contextlib.closing(line):
                body = json.dumps(item) if item else None
                line.request(method, path, body, {"Authorization": "Bearer a-token"})
                answer = line.getresponse()
                assert answer.status < 300, answer.read()

        host(self.lab.node("n1")).call(send)


@contextlib.contextmanager
def site_of(variant: str) -> Iterator[Site]:
    """Two nodes with both families."""
    sleeves = contextlib.ExitStack()

    def prepare(lab: Lab) -> None:
        chart_values.put(lab, record="*")
        for node in lab.nodes() if variant == "encryption" else ():
            sleeves.enter_context(encrypted_lab.sleeve(node))

    name, variables = f"t-ver-{variant[:3]}", _VARIABLES | VARIANTS[variant]
    with cluster_with_npc(name, 2, variables, prepare) as made, sleeves:
        nodes = made.lab.nodes()
        site = Site(
            made.lab, {e.name: sleeves.enter_context(Node(e.layout.run_dir)) for e in nodes}
        )
        site.enforce([])
        site.record()
        yield site
