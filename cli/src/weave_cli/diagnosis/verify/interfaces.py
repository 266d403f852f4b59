"""Compares the interfaces of pods: services and kernel, and the services among themselves."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice

from weave_cli.diagnosis.verify.beliefs import Allocation, Beliefs, Pod, bare, name_of
from weave_cli.diagnosis.verify.seen import Seen
from weave_model.attachment import NODE_CONTAINER_ID, own_networks
from weave_model.prefix import Prefix


def differences(beliefs: Beliefs, seen: Seen) -> Iterator[str]:
    """At most one for each pod, because later ones usually follow from the first."""
    router = beliefs.answers.router
    for text in router.overlay_addresses if router else ():
        if Prefix.parse(text) not in seen.addresses:
            yield f"this node has lost its overlay address {bare(Prefix.parse(text))}"
    allocated = {Prefix.parse(a): each for each in beliefs.allocations for a in each.addresses}
    for pod in beliefs.pods:
        yield from islice(_of_pod(pod, allocated, seen), 1)
    used = {address for item in beliefs.items for address in item.attachment.addresses}
    networks = own_networks(item.attachment.key.network for item in beliefs.items)
    for allocation in beliefs.allocations:
        key = allocation.key
        if key.container_id == NODE_CONTAINER_ID or key.network not in networks:
            continue
        if not used & {*allocation.addresses}:
            yield f"no interface has the address {_text(allocation)}"


def _of_pod(pod: Pod, allocated: dict[Prefix, Allocation], seen: Seen) -> Iterator[str]:
    device, mac = pod.item.host_interface, pod.item.attachment.mac
    if device not in seen.devices:
        yield f"the device {device} of {pod} does not exist"
    elif not seen.devices[device]:
        yield f"the device {device} of {pod} is down"
    for address in pod.addresses:
        there = pod.at(address)
        if address not in allocated:
            yield f"ipam has not allocated the address of {there}"
        hop = seen.hops[address]
        if hop.refusal:
            yield f"packets to {there} are not sent: {hop.refusal}"
        elif hop.device != device:
            yield f"packets to {there} leave through {hop.device}, not {device}"
        found = seen.neighbours.get((device, address), "")
        if found != mac:
            known = f"to the hardware address {found}" if found else "nowhere"
            yield f"packets to {there} go {known}, but the pod has {mac}"


def _text(allocation: Allocation) -> str:
    address = bare(Prefix.parse(allocation.addresses[0]))
    owner = name_of(allocation.workload) or allocation.key.container_id
    return f"{address}, which ipam has allocated to {owner}"
