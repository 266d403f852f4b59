"""Services and host ports: the address that the node puts in place of the destination."""

from __future__ import annotations

from collections.abc import Iterator

from weave.router.v1 import router_pb2
from weave_cli.diagnosis.why.ends import Ends
from weave_cli.diagnosis.why.facts import OUTSIDE, Case, End, Place, Translation
from weave_cli.diagnosis.why.steps import Step, passes, stops, unclear
from weave_client import ANSWER_TIMEOUT_S, Node, ServiceError, errors_of
from weave_model.prefix import Prefix

_PROTOCOLS = ("TCP", "UDP")
# Chains of kube-proxy that refuse connections to Services without endpoints.
_WITHOUT_ENDPOINT = (
    "reject-chain",
    "service-endpoints-check",
    "nodeport-endpoints-check",
    "KUBE-SERVICES",
    "KUBE-EXTERNAL-SERVICES",
)
# The chain that refuses connections to other ports of Services.
_WITHOUT_SERVICE = "cluster-ips-check"


def translate(
    node: Node, ends: Ends, destination: End, protocol: str, port: int
) -> Translation | None:
    """Asks the router. None: such a connection is never translated here."""
    is_possible = destination.place is Place.NODE or (
        destination.place is Place.OUTSIDE and destination.address not in OUTSIDE.values()
    )
    if protocol not in _PROTOCOLS or not is_possible:
        return None
    request = router_pb2.TranslateRequest(address=destination.bare, protocol=protocol, port=port)
    try:
        with errors_of("router"):
            answer = node.router.Translate(request, timeout=ANSWER_TIMEOUT_S)
    except ServiceError as failure:
        nothing = router_pb2.TranslateResponse()
        return Translation(destination, port, destination, port, nothing, str(failure))
    address = Prefix.parse(answer.address)
    pod = destination if address == destination.address else ends.find(address)
    return Translation(destination, port, pod, answer.port, answer)


def steps(case: Case) -> Iterator[Step]:
    """Where the connection continues, or that it ends here."""
    found = case.translation
    if found is None:
        return
    there = f"{case.protocol} {found.port} of {found.end}"
    refused_by = found.answer.refused_by
    chain = refused_by.rpartition(" ")[2]
    if found.problem:
        yield unclear("service", f"it is unknown whether {there} is translated: {found.problem}")
    elif (found.pod.address, found.pod_port) != (found.end.address, found.port):
        rule = f"chain {found.answer.chain}" if found.answer.chain else "a rule of this node"
        yield passes("service", f"{rule} leads {there} to port {found.pod_port} of {found.pod}")
    elif chain == _WITHOUT_SERVICE:
        text = f"no Service has {there}: chain {refused_by} refuses the connection"
        yield stops("service", text, "Compare the port with the ports of the Service")
    elif chain in _WITHOUT_ENDPOINT:
        yield stops(
            "service",
            f"no pod is behind {there}: chain {refused_by} refuses the connection",
            "Compare the selector of the Service with the labels of pods. Only ready pods count,"
            " and with a traffic policy Local only those of this node",
        )
    elif refused_by:
        yield unclear("service", f"chain {refused_by} refuses a test packet to {there}")
