"""The bandwidth limits of a pod, as a runtime passes them in the capability `bandwidth`."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from weave_cni_shim.core.failure import CniError, Code

# Kubernetes has no annotation for the burst, so runtimes pass 2**31 - 1 bits or more. Such a bucket
# would let the first 256 MiB to 4 GiB pass at any speed.
_NO_BURST = 2**31 - 1
# A bucket must hold a frame of the largest MTU.
_SMALLEST_BYTES = 66_000
# A bucket holds the bytes of 100 ms, and a packet waits for 50 ms at most, within these bounds.
_BUCKETS_PER_S, _QUEUES_PER_S = 10, 20
_LARGEST_BUCKET, _LARGEST_QUEUE = 256 << 20, 32 << 20
_SMALLEST_QUEUE = 2 * _SMALLEST_BYTES
_NUMBERS = range(2**64)


@dataclass(frozen=True, slots=True)
class Bucket:
    """A token bucket, and the queue of the packets that wait for it."""

    bytes_per_s: int
    burst_bytes: int
    queue_bytes: int


@dataclass(frozen=True, slots=True)
class Limits:
    """The limits for packets to a pod and from it. A direction with None has no limit."""

    ingress: Bucket | None = None
    egress: Bucket | None = None

    def __bool__(self) -> bool:
        return bool(self.ingress or self.egress)


def parse_limits(given: Mapping[str, Any]) -> Limits:
    """Reads the value of the capability. Raises CniError."""
    # containerd writes `IngressRate`, and the conventions `ingressRate`.
    fields = {key.lower(): value for key, value in given.items()}
    return Limits(_bucket(fields, "ingress"), _bucket(fields, "egress"))


def _bucket(fields: Mapping[str, Any], direction: str) -> Bucket | None:
    rate_bits, burst_bits = (_bits(fields, direction + part) for part in ("Rate", "Burst"))
    if not rate_bits:
        return None
    rate = max(rate_bits // 8, 1)
    burst = burst_bits // 8 if 0 < burst_bits < _NO_BURST else rate // _BUCKETS_PER_S
    return Bucket(
        rate,
        min(max(burst, _SMALLEST_BYTES), _LARGEST_BUCKET),
        min(max(rate // _QUEUES_PER_S, _SMALLEST_QUEUE), _LARGEST_QUEUE),
    )


def _bits(fields: Mapping[str, Any], name: str) -> int:
    value = fields.get(name.lower()) or 0
    if type(value) is not int or value not in _NUMBERS:
        raise CniError(
            Code.INVALID_CONFIG, f"field bandwidth.{name}={value!r} is not a number of bits"
        )
    return value
