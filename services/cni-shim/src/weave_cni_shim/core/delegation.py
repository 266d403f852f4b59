"""Another IPAM plugin that provides the addresses of our network (CNI 1.1, section 4).

It gets the environment and the configuration unchanged. Its result has addresses but no interfaces.
Its gateways and subnets are ignored, because all traffic of a pod goes through its node.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from weave_cni_shim.core.failure import CniError, Code
from weave_model.attachment import Route
from weave_model.prefix import Prefix, parse_address

# A plain file name. It is only searched in the runtime's plugin directories.
_NAME = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_.\-]*")
_OWN_NAMES = ("weave-net", "weave-ipam", "weave-cni")
# The longest text that is passed on from its stderr, or from an error that is not JSON.
_TEXT_LIMIT = 4096


@dataclass(frozen=True, slots=True)
class Delegated:
    """The result of another IPAM plugin."""

    # /32 and /128, in the plugin's order.
    addresses: tuple[Prefix, ...]
    # Empty: the plugin gave none, so we choose them.
    routes: tuple[Route, ...]
    dns: Mapping[str, Any]


class PluginMissing(CniError):
    """There is no executable with the name in the configuration."""


def check_name(name: str) -> str:
    """Returns the name if a plugin may have it. Raises PluginMissing."""
    if not _NAME.fullmatch(name) or name in _OWN_NAMES:
        raise PluginMissing(
            Code.INVALID_CONFIG, f"field ipam.type={name!r} is not the name of an IPAM plugin"
        )
    return name


def parse_delegated(name: str, stdout: bytes) -> Delegated:
    """Reads the result of its ADD. Raises CniError."""
    try:
        raw = json.loads(stdout)
        addresses = tuple(_host(entry["address"]) for entry in raw.get("ips") or ())
        # A /32 cannot reach the gateways of its subnet, so all routes use our gateway.
        routes = tuple(Route(Prefix.parse(entry["dst"])) for entry in raw.get("routes") or ())
        dns = raw.get("dns") or {}
    except (ValueError, RecursionError, KeyError, TypeError, AttributeError) as error:
        raise CniError(Code.DECODING_FAILURE, f"{name}: result cannot be read: {error}") from error
    if not addresses or not isinstance(dns, dict):
        raise CniError(Code.DECODING_FAILURE, f"{name}: result has no address")
    return Delegated(addresses, routes, dns)


def parse_error(name: str, stdout: bytes, stderr: bytes) -> CniError:
    """The error for our caller: the plugin's code and message, with its name in front."""
    try:
        raw = json.loads(stdout)
        code, message, details = int(raw["code"]), str(raw["msg"]), str(raw.get("details", ""))
    except ValueError, RecursionError, KeyError, TypeError, AttributeError:
        text = (stdout.strip() or stderr.strip()).decode("utf-8", "replace")[:_TEXT_LIMIT]
        return CniError(Code.INTERNAL, f"{name} failed: {text or 'no reason given'}")
    return CniError(_known(code), f"{name}: {message}", details)


def _known(code: int) -> Code:
    try:
        return Code(code)
    except ValueError:
        return Code.INTERNAL


def _host(word: str) -> Prefix:
    return Prefix.host(*parse_address(word.partition("/")[0]))
