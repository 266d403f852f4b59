"""The time of each step of an ADD, with the calls that cni-shim makes."""

from __future__ import annotations

import time
from collections.abc import Callable
from functools import partial
from typing import Any

from bench.figures import Row, ms, percentile
from bench.plugin import Plugin
from weave.ipam.v1 import ipam_pb2
from weave.router.v1 import router_pb2
from weave.types.v1 import types_pb2
from weave_client import Node as Services
from weave_runtime.rpc.messages import read_interface

_CALL_S = 30.0


def rows(ours: Plugin, services: Services, samples: int) -> list[Row]:
    """The medians of each step, of calls without any work, and of the whole ADD."""
    times: dict[str, list[float]] = {}

    def timed(step: str, call: Callable[[], Any]) -> Any:
        begin = time.perf_counter()
        answer = call()
        times.setdefault(step, []).append(time.perf_counter() - begin)
        return answer

    for number in range(samples):
        name = f"step{number}"
        ours.make_sandbox(name)
        _, result = timed("whole ADD", partial(ours.call, "ADD", name))
        ours.call("DEL", name, result)
        timed("executable alone (VERSION)", partial(ours.call, "VERSION", name))
        _by_steps(services, name, timed)
        ours.remove_sandbox(name)
    return [
        Row(f"of an ADD: {step}", ms(percentile(values, 50)), "", percentile(values, 50) * 1000)
        for step, values in times.items()
    ]


def _by_steps(services: Services, name: str, timed: Callable[..., Any]) -> None:
    key = types_pb2.AttachmentKey(network="bench", container_id=name, interface="eth0")
    lookup = ipam_pb2.LookupRequest(key=key)
    timed("one gRPC call", lambda: services.ipam.Lookup(lookup, timeout=_CALL_S))
    allocate = ipam_pb2.AllocateRequest(key=key)
    given = timed("ipam.Allocate", lambda: services.ipam.Allocate(allocate, timeout=_CALL_S))
    attachment = router_pb2.Attachment(
        key=key,
        addresses=_hosts(given),
        netns_path=f"/run/netns/{name}",
        generation=given.generation,
    )
    prepare = router_pb2.PrepareRequest(attachment=attachment)
    timed("router.Prepare", lambda: services.router.Prepare(prepare, timeout=_CALL_S))
    activate = router_pb2.ActivateRequest(key=key, generation=given.generation)
    timed("router.Activate", lambda: services.router.Activate(activate, timeout=_CALL_S))
    detach = router_pb2.DetachRequest(key=key)
    services.router.Detach(detach, timeout=_CALL_S)
    # A new address each time, because a released one must wait until its connections have ended.
    services.ipam.Release(ipam_pb2.ReleaseRequest(key=key), timeout=_CALL_S)
    again = services.ipam.Allocate(allocate, timeout=_CALL_S)
    del attachment.addresses[:]
    attachment.addresses.extend(_hosts(again))
    attachment.generation = again.generation
    both = router_pb2.PrepareRequest(attachment=attachment, activate=True)
    timed("both in one call", lambda: services.router.Prepare(both, timeout=_CALL_S))
    services.router.Detach(detach, timeout=_CALL_S)
    services.ipam.Release(ipam_pb2.ReleaseRequest(key=key), timeout=_CALL_S)


def _hosts(given: ipam_pb2.AllocateResponse) -> list[str]:
    return [str(read_interface(text, "addresses")[0]) for text in given.addresses]
