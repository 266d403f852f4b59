"""gRPC reflection, which tells clients the interfaces of a server."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from types import SimpleNamespace
from typing import Any

import grpc

SERVICE_NAME = "grpc.reflection.v1alpha.ServerReflection"


class Reflection(grpc.GenericRpcHandler):
    """Describes the services with these names.

    Calls are rare, and the modules for them need 0.7 MB. So the first call loads them.
    """

    def __init__(self, names: Sequence[str]) -> None:
        self._names = names
        self._loaded: grpc.GenericRpcHandler | None = None

    def service(self, details: Any) -> Any:
        """The handler of a call, or None if it is for another service."""
        if not details.method.startswith(f"/{SERVICE_NAME}/"):
            return None
        if self._loaded is None:
            self._loaded = _load(self._names)
        return self._loaded.service(details)


def _load(names: Sequence[str]) -> grpc.GenericRpcHandler:
    from grpc_reflection.v1alpha.reflection_pb2_grpc import add_ServerReflectionServicer_to_server

    from weave_runtime.rpc.descriptors import CommentedReflection

    handlers: list[grpc.GenericRpcHandler] = []
    # Generated code passes its handler to a server, and to no other function.
    server = SimpleNamespace(
        add_generic_rpc_handlers=handlers.extend,
        add_registered_method_handlers=lambda *_: None,
    )
    register: Callable[[Any, Any], None] = add_ServerReflectionServicer_to_server
    register(CommentedReflection(names), server)
    return handlers[0]
