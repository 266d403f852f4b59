"""Puts the bandwidth limits of a pod on its port, where the pod cannot change them.

Packets to the pod wait in a token bucket (tbf) of the port. Linux queues only packets that leave a
device, so a filter sends those from the pod through an ifb device with a second bucket.
Each limited pod has an ifb device. Its alias has what a port needs that the router makes again.
The layouts are those of linux/pkt_sched.h, linux/pkt_cls.h and linux/tc_act/tc_mirred.h.
"""

from __future__ import annotations

import asyncio
import errno
import hashlib
import json
import logging
import socket
import struct
from dataclasses import astuple
from functools import partial

from weave_cni_shim.core.bandwidth import Bucket, Limits
from weave_model.attachment import AttachmentKey
from weave_model.errors import DomainError
from weave_netlink import wire
from weave_netlink.socket import NetlinkSocket
from weave_netlink.wire import Request
from weave_runtime.tasks.cancelling import in_thread
from weave_runtime.tasks.pulse import pulse
from weave_runtime.tasks.retried import Retried

_NEWLINK, _DELLINK, _GETLINK, _SETLINK, _NEWQDISC, _NEWTFILTER = 16, 17, 18, 19, 36, 44
_NEW = wire.NLM_F_CREATE | wire.NLM_F_EXCL
# struct ifinfomsg: device, flags, mask of the flags.
_LINK = struct.Struct("=4xiII")
_UP = 1
_NAME, _MTU, _LINKINFO, _ALIAS = 3, 4, 18, 20
_IS_IFB = wire.nested(_LINKINFO, wire.text(1, "ifb"))
# The alias of each ifb device of ours is this text, and then in JSON: the name of the port, its
# index, and the buckets.
_OWNER = "weave-net limits "
_CHECK_S = 1.0

# struct tcmsg: device, handle, parent, info.
_TC = struct.Struct("=4xiIII")
_KIND, _OPTIONS = 1, 2
_ROOT, _INGRESS_PARENT, _INGRESS = 0xFFFFFFFF, 0xFFFFFFF1, 0xFFFF0000
# struct tc_tbf_qopt: link layer, rate, length of the queue.
_TBF = struct.Struct("=xB6xI12xI8x")
_TBF_PARMS, _TBF_RATE64, _TBF_BURST, _ETHERNET = 1, 4, 6, 1
# The first priority, and all protocols.
_FIRST_FOR_ALL = 1 << 16 | socket.htons(3)
_U32_SEL, _U32_ACT = 5, 7
# struct tc_u32_sel: it ends the search, and has one key with an empty mask.
_EACH_PACKET = struct.pack("=BxB13x16x", 1, 1)
# struct tc_mirred: verdict, kind of redirection, device.
_MIRRED = struct.Struct("=8xi8xiI")
_MIRRED_PARMS, _STOLEN, _TO_EGRESS = 2, 4, 1

log = logging.getLogger(__name__)


async def limit(key: AttachmentKey, port: str, mtu: int, limits: Limits) -> None:
    """Limits a new port. Raises DomainError, and then the caller must call `release`."""
    try:
        await in_thread(partial(_limit, _ifb_name(key), port, mtu, limits))
    except OSError as error:
        text = error.strerror or str(error)
        if error.errno in (errno.ENOENT, errno.EOPNOTSUPP):
            text += "; load this module, or remove the pod's bandwidth annotations"
        raise DomainError(text) from error


async def release(key: AttachmentKey) -> None:
    """Removes the ifb device of an attachment, if it has one. The rest goes with the port."""
    name = _ifb_name(key)
    if _index(name):
        try:
            await in_thread(partial(_remove, name))
        except OSError as error:
            log.warning("cannot remove a device: %s", error, extra={"attachment": str(key)})


async def keep(has_limited: asyncio.Event) -> None:
    """Limits the ports that the router has made again, forever. Without limited pods it sleeps
    until `has_limited` is set."""
    restoring = Retried("restore the bandwidth limits of a pod")
    while True:
        has_limited.clear()
        is_needed = True
        with restoring.attempt():
            is_needed = await in_thread(_restore)
        await (pulse(_CHECK_S) if is_needed else has_limited.wait())


def remove_unused() -> None:
    """Removes our ifb devices whose port has gone without a DEL. Blocks."""
    try:
        for ifb, port, _, _ in _limited():
            if not _index(port):
                _remove(ifb)
    except OSError as error:
        log.warning("cannot remove the ifb devices of former pods: %s", error)


def _restore() -> bool:
    """Returns whether any pod has limits."""
    found = _limited()
    for ifb, port, index, limits in found:
        if _index(port) not in (0, index):
            _limit_port(ifb, port, limits)
    return bool(found)


def _limited() -> list[tuple[str, str, int, Limits]]:
    """The name of each ifb device of ours, and the content of its alias."""
    with NetlinkSocket() as kernel:
        links = kernel.dump(Request(_GETLINK, 0, _LINK.pack(0, 0, 0) + _IS_IFB, "devices"))
    found = []
    for fields in (wire.parse_attributes(each.payload, _LINK.size) for each in links):
        if (alias := wire.read_text(fields.get(_ALIAS, b""))).startswith(_OWNER):
            port, index, *buckets = json.loads(alias.removeprefix(_OWNER))
            limits = Limits(*(Bucket(*each) if each else None for each in buckets))
            found.append((wire.read_text(fields[_NAME]), port, index, limits))
    return found


def _ifb_name(key: AttachmentKey) -> str:
    """For eth0 it is the name that the reference plugin `bandwidth` takes, so that each of us
    removes the devices of the other."""
    interface = "" if key.interface == "eth0" else f"/{key.interface}"
    digest = hashlib.sha512(f"{key.network}{key.container_id}{interface}".encode())
    return f"bwp{digest.hexdigest()[:12]}"


def _index(name: str) -> int:
    """0: there is no such device."""
    try:
        return socket.if_nametoindex(name)
    except OSError:
        return 0


def _remove(name: str) -> None:
    with NetlinkSocket() as kernel:
        kernel.execute_all([Request(_DELLINK, 0, _named(name), name, (errno.ENODEV,))])


def _limit(ifb: str, port: str, mtu: int, limits: Limits) -> None:
    # An interrupted ADD may have left it.
    _remove(ifb)
    device = _named(ifb, _UP) + wire.u32(_MTU, mtu) + _IS_IFB
    with NetlinkSocket() as kernel:
        kernel.execute_all([Request(_NEWLINK, _NEW, device, "module ifb")])
        if limits.egress:
            kernel.execute_all([_bucket(socket.if_nametoindex(ifb), limits.egress)])
    _limit_port(ifb, port, limits)


def _limit_port(ifb: str, port: str, limits: Limits) -> None:
    index = socket.if_nametoindex(port)
    alias = _OWNER + json.dumps([port, index, *astuple(limits)])
    with NetlinkSocket() as kernel:
        if limits.ingress:
            kernel.execute_all([_bucket(index, limits.ingress)])
        if limits.egress:
            kernel.execute_all(_redirection(index, socket.if_nametoindex(ifb)))
        kernel.execute_all([Request(_SETLINK, 0, _named(ifb) + wire.text(_ALIAS, alias), ifb)])


def _named(name: str, flags: int = 0) -> bytes:
    return _LINK.pack(0, flags, flags) + wire.text(_NAME, name)


def _bucket(index: int, bucket: Bucket) -> Request:
    short_rate = min(bucket.bytes_per_s, 2**32 - 1)
    options = wire.nested(
        _OPTIONS,
        wire.attribute(_TBF_PARMS, _TBF.pack(_ETHERNET, short_rate, bucket.queue_bytes)),
        wire.attribute(_TBF_RATE64, struct.pack("=Q", bucket.bytes_per_s)),
        wire.u32(_TBF_BURST, bucket.burst_bytes),
    )
    payload = _TC.pack(index, 1 << 16, _ROOT, 0) + wire.text(_KIND, "tbf") + options
    return Request(_NEWQDISC, _NEW, payload, "module sch_tbf")


def _redirection(index: int, target: int) -> list[Request]:
    queue = _TC.pack(index, _INGRESS, _INGRESS_PARENT, 0) + wire.text(_KIND, "ingress")
    mirred = wire.attribute(_MIRRED_PARMS, _MIRRED.pack(_STOLEN, _TO_EGRESS, target))
    action = wire.nested(1, wire.text(_KIND, "mirred"), wire.nested(_OPTIONS, mirred))
    options = wire.nested(
        _OPTIONS, wire.attribute(_U32_SEL, _EACH_PACKET), wire.nested(_U32_ACT, action)
    )
    rule = _TC.pack(index, 0, _INGRESS, _FIRST_FOR_ALL) + wire.text(_KIND, "u32") + options
    return [
        Request(_NEWQDISC, _NEW, queue, "module sch_ingress"),
        Request(_NEWTFILTER, _NEW, rule, "module cls_u32 or act_mirred"),
    ]
