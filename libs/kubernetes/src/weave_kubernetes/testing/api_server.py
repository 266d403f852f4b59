"""A fake API server: TLS, tokens, resource versions, pages, watches in chunks."""

from __future__ import annotations

import asyncio
import gzip
import json
import socket
import uuid
from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager, suppress
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, unquote, urlsplit

from weave_kubernetes.answers import Object
from weave_kubernetes.api import ApiClient
from weave_kubernetes.testing.object_store import ObjectStore
from weave_kubernetes.testing.service_account import write_account

HOST = "127.0.0.1"
TOKEN = "a-token"  # noqa: S105 - of no real server
_LISTS = (
    *("nodes", "configmaps", "pods", "namespaces", "services"),
    *("networkpolicies", "clusternetworkpolicies", "servicecidrs", "events"),
    *("customresourcedefinitions", "globalnetworkpolicies", "ciliumnetworkpolicies"),
)
_POLICY_GROUP = "/apis/policy.networking.k8s.io"
_DEFINITION = (
    "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
    "/clusternetworkpolicies.policy.networking.k8s.io"
)


class Refuse(Exception):
    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status


class FakeApiServer(ObjectStore):
    """Serves its objects by HTTPS.

    `is_away`: it closes each connection at once. `hangs`: it answers no connection until `cut`.
    `retry_after`: the next requests get 429, each with one of these values.
    `expiries`: so many of the next requests with a continue token get 410.
    `forbidden`: the methods and resources that RBAC does not allow.
    `listener` is a bound socket, for example one of another network namespace.
    """

    def __init__(
        self,
        folder: Path,
        host: str = HOST,
        port: int = 0,
        listener: socket.socket | None = None,
    ) -> None:
        super().__init__()
        self.is_away = False
        self.hangs = False
        self.token = TOKEN
        self.requests: list[str] = []
        self.connections = 0
        self.retry_after: list[str] = []
        self.expiries = 0
        self.forbidden: set[str] = set()
        self._folder = folder
        self._host = host
        self._port = port
        self._listener = listener
        self._writers: set[asyncio.StreamWriter] = set()
        self._tasks: set[asyncio.Task[Any]] = set()
        self._server: asyncio.Server | None = None

    @property
    def port(self) -> int:
        assert self._server
        return int(self._server.sockets[0].getsockname()[1])

    def client(self) -> ApiClient:
        return ApiClient(self._host, self.port, self._folder)

    @asynccontextmanager
    async def running(self) -> AsyncIterator[FakeApiServer]:
        context = write_account(self._folder, self._host, TOKEN)
        if self._listener is None:
            self._listener = socket.create_server((self._host, self._port))
        # Otherwise each request waits for a delayed acknowledgement.
        self._listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._server = await asyncio.start_server(self._serve, sock=self._listener, ssl=context)
        try:
            yield self
        finally:
            self._server.close()
            self.cut()
            for task in self._tasks:
                task.cancel()
            await asyncio.gather(*self._tasks, return_exceptions=True)

    def cut(self) -> None:
        """Closes all connections, as a crash of the server does."""
        for writer in list(self._writers):
            writer.transport.abort()

    async def forget_history(self) -> None:
        """Ends all watches. Those from older versions fail with 410."""
        await super().forget_history()
        self.cut()

    async def put(self, path: str, item: Object) -> Object:
        stored = await super().put(path, item)
        await self._update_definition(path)
        return stored

    async def delete(self, path: str) -> None:
        await super().delete(path)
        await self._update_definition(path)

    async def _update_definition(self, changed: str) -> None:
        """The CRD of ClusterNetworkPolicy serves the versions that are among `objects`."""
        if changed.rpartition("/")[0] != _POLICY_GROUP:
            return
        paths = (path.rpartition("/") for path in self.objects)
        if served := [{"name": n, "served": True} for at, _, n in paths if at == _POLICY_GROUP]:
            status = {"conditions": [{"type": "Established", "status": "True"}]}
            await self.put(_DEFINITION, {"spec": {"versions": served}, "status": status})
        elif _DEFINITION in self.objects:
            await self.delete(_DEFINITION)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.current_task()
        assert task
        self._tasks.add(task)
        self._writers.add(writer)
        self.connections += 1
        try:
            while not self.is_away and await self._serve_request(reader, writer):
                await writer.drain()
        except OSError, asyncio.IncompleteReadError:
            pass
        finally:
            self._tasks.discard(task)
            self._writers.discard(writer)
            writer.close()

    async def _serve_request(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> bool:
        """Returns whether the connection stays open."""
        method, target, headers = await _read_head(reader)
        body = await reader.readexactly(int(headers.get("content-length", "0")))
        if self.hangs:
            await asyncio.Event().wait()
        if self.is_away:
            return False
        self.requests.append(f"{method} {target}")
        url = urlsplit(target)
        path = unquote(url.path)
        query = {key: values[0] for key, values in parse_qs(url.query).items()}
        try:
            if headers.get("authorization") != f"Bearer {self.token}":
                raise Refuse(401, "Unauthorized")
            if self.forbidden & {method, path.rpartition("/")[2]}:
                raise Refuse(403, f"{method} is forbidden")
            if self.retry_after:
                _respond(writer, 429, {}, f"Retry-After: {self.retry_after.pop(0)}\r\n")
            elif query.get("watch") and self._is_defined(path):
                with suppress(TimeoutError):
                    async with asyncio.timeout(max(0, int(query.get("timeoutSeconds", 0))) or None):
                        await self._watch(writer, path, query)
                _write_chunk(writer, b"")
            else:
                answer = await self._answer(method, path, query, body)
                _respond(writer, 200, answer, may_pack="gzip" in headers.get("accept-encoding", ""))
        except Refuse as refusal:
            _respond(writer, refusal.status, {"kind": "Status", "message": str(refusal)})
        return headers.get("connection") != "close"

    async def _answer(self, method: str, path: str, query: dict[str, str], body: bytes) -> Object:
        match method:
            case "GET" if path in self.objects:
                return self.objects[path]
            case "GET" if path.rpartition("/")[2] in _LISTS and self._is_defined(path):
                if "continue" in query and "resourceVersionMatch" in query:
                    raise Refuse(422, "resourceVersionMatch is forbidden when continue is provided")
                if "continue" in query and self.expiries:
                    self.expiries -= 1
                    raise Refuse(410, "The provided continue parameter is too old")
                return self.page(path, query)
            case "POST":
                item = json.loads(body)
                full = f"{path}/{item['metadata']['name']}"
                if full in self.objects:
                    raise Refuse(409, "already exists")
                item["metadata"].setdefault("uid", str(uuid.uuid4()))
                return await self.put(full, item)
            case _:
                pass
        present = self.objects.get(path.removesuffix("/status"))
        if present is None:
            raise Refuse(404, f"{path} not found")
        if method == "DELETE":
            await self.delete(path)
            return {}
        item = json.loads(body)
        if isinstance(item, list):
            return await self.put(path, _json_patched(present, item))
        version = item.get("metadata", {}).get("resourceVersion")
        if version not in (None, present["metadata"]["resourceVersion"]):
            raise Refuse(409, "the object has been modified")
        change = self.patch if method == "PATCH" else self.put
        return await change(path.removesuffix("/status"), item)

    def _is_defined(self, path: str) -> bool:
        """A cluster has ClusterNetworkPolicy only if their group is among `objects`."""
        group, _, kind = path.rpartition("/")
        return kind != "clusternetworkpolicies" or group in self.objects

    async def _watch(
        self, writer: asyncio.StreamWriter, folder: str, query: dict[str, str]
    ) -> None:
        head = "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nTransfer-Encoding: chunked"
        writer.write(f"{head}\r\n\r\n".encode())
        async with aclosing(self.watch(folder, query)) as watch:
            async for events in watch:
                for event in events:
                    line = json.dumps(event).encode() + b"\n"
                    # A line may be split at any position.
                    _write_chunk(writer, line[:7])
                    _write_chunk(writer, line[7:])
                await writer.drain()


def node(name: str, *addresses: str, uid: str = "") -> Object:
    """A Node object."""
    entries = [{"type": "InternalIP", "address": address} for address in addresses]
    entries.append({"type": "Hostname", "address": name})
    return {
        "metadata": {"name": name, "uid": uid or f"uid-{name}"},
        "status": {"addresses": entries},
    }


def _json_patched(present: Object, steps: list[Object]) -> Object:
    """The part of a JSON patch that Coordination needs."""
    data = dict(present["data"])
    for step in steps:
        key = step["path"].removeprefix("/data/")
        if step["op"] == "add":
            data[key] = step["value"]
        elif data.get(key) != step["value"]:
            raise Refuse(422, "the server rejected our request due to an error in our request")
    return {**present, "data": data}


async def _read_head(reader: asyncio.StreamReader) -> tuple[str, str, dict[str, str]]:
    lines = (await reader.readuntil(b"\r\n\r\n")).decode().split("\r\n")
    method, target, _ = lines[0].split(" ")
    fields = (line.partition(":") for line in lines[1:] if line)
    return method, target, {name.lower(): value.strip() for name, _, value in fields}


def _respond(
    writer: asyncio.StreamWriter,
    status: int,
    item: Object,
    fields: str = "",
    *,
    may_pack: bool = False,
) -> None:
    body = json.dumps(item).encode()
    # The threshold of a real server.
    if may_pack and len(body) > 128 << 10:
        body, fields = gzip.compress(body, 1), f"{fields}Content-Encoding: gzip\r\n"
    head = f"HTTP/1.1 {status} X\r\n{fields}Content-Length: {len(body)}\r\n\r\n"
    writer.write(head.encode() + body)


def _write_chunk(writer: asyncio.StreamWriter, part: bytes) -> None:
    writer.write(b"%x\r\n%b\r\n" % (len(part), part))
