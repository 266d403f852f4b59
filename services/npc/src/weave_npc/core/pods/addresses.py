"""Corrects the addresses of pods from the API server by the document of their node.

A status gets an address some time after the ADD, and keeps it some time after the DEL. The node
publishes both at once. The absence of a pod from a document proves nothing, because the document
may be older than the pod.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace

from weave_npc.core.pods.documents import Listing
from weave_npc.core.pods.marks import Addresses, Lost, without
from weave_policy.facts import Pod, PodKey


def checksum(uid: str) -> int:
    """Tells pods of one name apart. A whole uid would make a document half as large again."""
    return zlib.crc32(uid.encode())


def identity(pod: Pod) -> tuple[str, str, str]:
    """The key of a pod in `Lost`."""
    return pod.key.namespace, pod.key.name, pod.uid


def listed(pod: Pod, listing: Listing) -> Addresses:
    """The addresses that a document gives to this pod, and not to another one with its name."""
    sign, addresses = listing.get(pod.key[:2], (0, ()))
    return addresses if sign == checksum(pod.uid) else ()


def held(pods: Mapping[PodKey, Pod], listing: Listing) -> Listing:
    """The entries that are in force already, whatever the labels of their pods are now."""
    entries = {key[:2]: (checksum(pod.uid), pod.addresses) for key, pod in pods.items() if pod.uid}
    return {k: each for k, each in entries.items() if k in listing and listing[k][1] == each[1]}


def corrected(
    pods: Iterable[Pod], lost: Lost, listing: Listing, owned: Callable[[Addresses], Addresses]
) -> tuple[dict[PodKey, Pod], bool]:
    """The pods of one node with their addresses, and whether a status contradicts the listing."""
    kept = [(pod, without(pod.addresses, lost.get(identity(pod), ()))) for pod in pods]
    found, is_contradicted, taken = {}, False, {each for _, status in kept for each in status}
    for pod, status in kept:
        addresses, early = status, listed(pod, listing)
        # A status with quite other addresses is newer than the document.
        if early != status and (not status or not set(early).isdisjoint(status)):
            early = owned(without(early, status))
            is_contradicted |= not (is_free := taken.isdisjoint(early))
            addresses += early if is_free else ()
        found[pod.key] = pod if addresses == pod.addresses else replace(pod, addresses=addresses)
    return found, is_contradicted
