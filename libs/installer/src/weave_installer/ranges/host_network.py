"""Reads the routes, addresses and name servers of this host."""

from __future__ import annotations

import asyncio
import json
import re
import sys
from pathlib import Path

from weave_installer.ranges.clashes import HostNetwork
from weave_kubernetes.survey import prefixes
from weave_model.prefix import Prefix

# With `dnsPolicy: Default`, the kubelet gives a pod the name servers of its node.
_RESOLVER = Path("/etc/resolv.conf")
_READER = "weave_installer.ranges.kernel_routes"
_READ_S = 60.0


async def read() -> HostNetwork:
    """Raises OSError. A process of its own gives the memory of pyroute2 back."""
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-m", _READER, stdout=asyncio.subprocess.PIPE
    )
    try:
        async with asyncio.timeout(_READ_S):
            output, _ = await process.communicate()
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    if process.returncode:
        raise OSError("cannot read the routes of this node: the lines above have the cause")
    found = json.loads(output)
    routes = tuple((Prefix.parse(destination), link) for destination, link in found["routes"])
    return HostNetwork(routes, prefixes(found["addresses"]), name_servers())


def name_servers() -> tuple[Prefix, ...]:
    """Empty without a readable file."""
    try:
        text = _RESOLVER.read_text(errors="replace")
    except OSError:
        return ()
    return prefixes(re.findall(r"(?m)^\s*nameserver\s+([0-9a-fA-F.:]+)", text))
