"""Answers of gRPC reflection, with the comments that protoc leaves out of Python code."""

from __future__ import annotations

import importlib
from collections.abc import AsyncIterator
from contextlib import suppress
from typing import Any

from google.protobuf import descriptor_pool
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from grpc_reflection.v1alpha import reflection


class CommentedReflection(reflection.aio.ReflectionServicer):
    """`grpcurl describe` shows the comments."""

    async def ServerReflectionInfo(  # type: ignore[override]  # noqa: N802
        self, request_iterator: Any, unused_context: Any
    ) -> AsyncIterator[Any]:
        answers: Any = super().ServerReflectionInfo(_by_service(request_iterator), unused_context)
        async for answer in answers:
            if files := answer.file_descriptor_response.file_descriptor_proto:
                files[:] = list(map(_commented, files))
            yield answer


async def _by_service(requests: AsyncIterator[Any]) -> AsyncIterator[Any]:
    """protobuf does not find the file of a method, but that of its service."""
    async for request in requests:
        with suppress(KeyError):
            method = descriptor_pool.Default().FindMethodByName(request.file_containing_symbol)
            request.file_containing_symbol = method.containing_service.full_name
        yield request


def _commented(serialized: bytes) -> bytes:
    file = FileDescriptorProto.FromString(serialized)
    try:
        module = importlib.import_module(file.name.replace(".proto", "_comments").replace("/", "."))
    except ModuleNotFoundError:
        return serialized
    for line, (path, text) in enumerate(module.COMMENTS.items()):
        file.source_code_info.location.add(path=path, span=[line, 0, 1], leading_comments=text)
    return file.SerializeToString()
