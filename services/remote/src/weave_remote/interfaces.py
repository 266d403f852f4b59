"""The RPCs that remote clients can call, read from the interfaces of the services."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from google.protobuf.message import DecodeError

from weave.cni.v1 import cni_pb2
from weave.diagnosis.v1 import diagnosis_pb2
from weave.gossip.v1 import gossip_pb2
from weave.ipam.v1 import ipam_pb2
from weave.npc.v1 import npc_pb2
from weave.router.v1 import router_pb2
from weave_remote.core.access import Method

# By the name of the folder with the socket of the service.
_MODULES: dict[str, Any] = {
    "cni": cni_pb2,
    "diagnosis": diagnosis_pb2,
    "gossip": gossip_pb2,
    "ipam": ipam_pb2,
    "npc": npc_pb2,
    "router": router_pb2,
}
_SHOWN_CHARACTERS = 300
_WHY = "/weave.diagnosis.v1.Diagnosis/Why"


def interfaces() -> Iterator[tuple[str, list[Method]]]:
    """Each gRPC service with its methods, for example "weave.ipam.v1.Ipam"."""
    for folder, module in _MODULES.items():
        for service in module.DESCRIPTOR.services_by_name.values():
            yield service.full_name, [_method(folder, each) for each in service.methods]


def _method(folder: str, described: Any) -> Method:
    options = described.GetOptions()
    return Method(
        path=f"/{described.containing_service.full_name}/{described.name}",
        service=folder,
        is_read_only=options.idempotency_level == options.NO_SIDE_EFFECTS,
        is_stream=described.server_streaming,
    )


def is_why(method: Method, request: bytes) -> bool:
    """Whether the call is a `weave why` that sends no datagram to a program."""
    try:
        return method.path == _WHY and not diagnosis_pb2.WhyRequest.FromString(request).live
    except DecodeError:
        return False


def request_text(method: Method, request: bytes) -> str:
    """The beginning of a request in one line, for the log."""
    module = _MODULES[method.service]
    _, service, name = method.path.split("/")
    described = module.DESCRIPTOR.services_by_name[service.rpartition(".")[2]]
    message = getattr(module, described.methods_by_name[name].input_type.name)
    try:
        text = " ".join(str(message.FromString(request)).split())
    except DecodeError:
        return "not readable"
    return text if len(text) <= _SHOWN_CHARACTERS else f"{text[:_SHOWN_CHARACTERS]}..."
