"""Reads options with addresses: ports, sockets and URLs."""

from __future__ import annotations

import os
import re
from pathlib import Path
from urllib.parse import SplitResult, urlsplit

from weave_model.options import REDACTED
from weave_runtime.configuration.option_values import parse_folder

MAX_PORT = 0xFFFF
# The kernel's limit without the terminating zero.
MAX_SOCKET_PATH_BYTES = 107
_SERVICE = re.compile(r"[a-z][a-z-]*")
_PASSWORD_IN_QUERY = re.compile(r"([?&]password=)[^&#]*", re.IGNORECASE)


def split_port(text: str) -> tuple[str, int]:
    """Reads `host:port`. The host may be empty. Raises ValueError."""
    host, colon, port = text.rpartition(":")
    if not (colon and port.isdecimal() and int(port) <= MAX_PORT):
        raise ValueError("expected host:port")
    return host.strip("[]"), int(port)


def parse_listener(text: str) -> str:
    """Reads `host:port` or an empty text. Raises ValueError."""
    if text:
        split_port(text)
    return text


def parse_service(text: str) -> tuple[str, str]:
    """Reads the name and the address of a service: `ipam=127.0.0.1:6787`. Raises ValueError."""
    name, _, address = text.partition("=")
    try:
        host, _ = split_port(address)
    except ValueError:
        host = ""
    if not (_SERVICE.fullmatch(name) and host):
        raise ValueError("expected service=host:port")
    return name, address


def parse_socket(text: str) -> Path:
    """Reads the path of a unix socket. Raises ValueError for an impossible path."""
    path = Path(text)
    if not path.name or path.is_dir():
        raise ValueError("expected the path of a socket; this is a folder")
    parse_folder(str(path.parent))
    if len(os.fsencode(path)) > MAX_SOCKET_PATH_BYTES:
        raise ValueError(f"expected at most {MAX_SOCKET_PATH_BYTES} bytes")
    return path


def parse_redis_url(text: str) -> str:
    """Reads the URL of a Redis, or an empty text. Raises ValueError without the text itself."""
    if "sentinel" in text.partition(":")[0]:
        raise ValueError("Sentinel is not supported: use an address that leads to the primary")
    url = _split(text)
    is_there = url is not None and (
        bool(url.path)
        if url.scheme == "unix"
        else url.scheme in ("redis", "rediss")
        and bool(url.hostname)
        and re.fullmatch(r"(/\d*)?", url.path) is not None
    )
    if text and not is_there:
        raise ValueError("expected redis://HOST[:PORT][/NUMBER], rediss://... or unix://PATH")
    return text


def split_durable(url: str) -> tuple[str, bool]:
    """The URL of a Redis without our parameter `durable`, and whether that says `yes`."""
    place, _, query = url.partition("?")
    parameters = query.split("&")
    others = "&".join(each for each in parameters if not each.startswith("durable="))
    return f"{place}?{others}" if others else place, "durable=yes" in parameters


def parse_collector(text: str) -> str:
    """Reads the URL of a collector of traces, or an empty text. Raises ValueError."""
    url = _split(text if "://" in text else f"http://{text}")
    if text and not (url and url.scheme in ("http", "https") and url.hostname):
        raise ValueError("expected http://HOST:PORT or https://HOST:PORT")
    return text


def hide_password(text: str) -> str:
    """The URL without its password."""
    url = _split(text)
    # All text before an @ may be a password, even if it contains a `/` or `#`.
    if "@" in text and (url is None or (url.scheme != "unix" and "@" not in url.netloc)):
        return REDACTED
    if url is not None and url.password:
        text = text.replace(f":{url.password}@", f":{REDACTED}@", 1)
    return _PASSWORD_IN_QUERY.sub(rf"\1{REDACTED}", text)


def _split(text: str) -> SplitResult | None:
    """The parts of a URL. None if the URL or its port is invalid."""
    try:
        url = urlsplit(text)
        _ = url.port
    except ValueError:
        return None
    return url
