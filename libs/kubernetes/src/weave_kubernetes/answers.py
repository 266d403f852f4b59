"""Reads the answers of the API server: objects, pages of lists, events of watches, and errors."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any, Generic, NamedTuple, TypeVar

from weave_model.errors import Conflict, NotReady
from weave_runtime.network.http_client import HttpError, Response

Object = dict[str, Any]
T = TypeVar("T")


class ApiAway(NotReady):
    """The API server cannot be reached or does not answer."""


class AnswerTooLong(ApiAway):
    """The API server works, but its answer is longer than the client takes."""


class ApiRefused(Conflict):
    """The API server refused the request. `status` is the HTTP status."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(f"the API server refused ({status}): {message}")
        self.status = status


class WatchEvent(NamedTuple, Generic[T]):
    """ADDED, MODIFIED, DELETED or BOOKMARK, with the object and its version."""

    kind: str
    version: str
    item: T


class Page(NamedTuple, Generic[T]):
    """Some objects of a list. `following` asks for the next page. Empty after the last one."""

    items: list[T]
    following: str
    version: str


def check(response: Response, body: bytes) -> None:
    """Raises ApiAway and ApiRefused for an answer that is an error."""
    if 200 <= response.status < 300:
        return
    try:
        message = str(parsed(body).get("message"))
    except HttpError:
        message = response.reason
    if response.status >= 500 or response.status == 429:
        raise ApiAway(f"the API server cannot answer now ({response.status}): {message}")
    raise ApiRefused(response.status, message)


def parsed(text: bytes) -> Object:
    """A JSON object. Raises HttpError."""
    try:
        found = json.loads(text)
    except (ValueError, RecursionError) as error:
        raise HttpError("the answer is not JSON") from error
    if not isinstance(found, dict):
        raise HttpError("the answer is not a JSON object")
    return found


def page_of(text: bytes, parse: Callable[[Object], T]) -> Page[T]:
    """Reads a page of a list and parses its objects. Raises HttpError."""
    page = parsed(text)
    metadata = _fields(page, "metadata")
    return Page(
        list(map(parse, _named(page.get("items") or []))),
        str(metadata.get("continue") or ""),
        str(metadata.get("resourceVersion", "")),
    )


def event_of(line: bytes) -> WatchEvent[Object]:
    """Reads an event of a watch. Raises ApiRefused for an error event, HttpError for bad data."""
    event = parsed(line)
    kind, item = event.get("type"), _fields(event, "object")
    if kind == "ERROR":
        code = item.get("code")
        raise ApiRefused(code if isinstance(code, int) else 500, str(item.get("message")))
    version = _fields(item, "metadata").get("resourceVersion")
    if not isinstance(version, str):
        raise HttpError("an event has no version")
    # A bookmark has no object.
    if kind != "BOOKMARK":
        _named([item])
    return WatchEvent(str(kind), version, item)


def _named(items: Any) -> list[Object]:
    """Checks that all objects have a name. Raises HttpError."""
    if not isinstance(items, list):
        raise HttpError("the answer has no list of objects")
    for item in items:
        name = _fields(item, "metadata").get("name") if isinstance(item, dict) else None
        if not isinstance(name, str) or not name:
            raise HttpError("an object has no name")
    return items


def _fields(item: Object, name: str) -> Object:
    """A field that is an object. Empty if it is absent. Raises HttpError."""
    found = item.get(name) or {}
    if not isinstance(found, dict):
        raise HttpError(f"{name} is not a JSON object")
    return found
