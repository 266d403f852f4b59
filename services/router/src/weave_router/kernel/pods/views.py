"""Reads what `weave why` needs to know about one sandbox. Changes nothing."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

from weave_model.prefix import Family, Prefix
from weave_netlink import wire
from weave_netlink.nftables import SUBSYSTEM, Kind
from weave_netlink.socket import NETLINK_NETFILTER, NetlinkError, NetlinkSocket, TooMany
from weave_netlink.wire import Message, Request
from weave_router.core.attach.attachments import Record
from weave_router.core.attach.view import Hop, Listener, View
from weave_router.kernel import sysctl
from weave_router.kernel.netlink import hops, links, listeners
from weave_router.kernel.netlink.listeners import NETLINK_SOCK_DIAG, PROTOCOLS
from weave_router.kernel.pods import namespace
from weave_router.kernel.pods.entry import for_pod, open_sandbox

# A pod may have any number of sockets.
_MAX_SOCKETS = 1000
_MAX_CHAINS = 100
# The route to an address of the node itself.
_LOOPBACK = "lo"
_FAMILIES = {1: "inet", 2: "ip", 10: "ip6"}
_GET_CHAINS = Request(SUBSYSTEM << 8 | Kind.GET_CHAIN, 0, bytes(4), "chains")


def look(record: Record, destination: Prefix, *, is_bound: bool, mark: int = 0) -> View:
    """The decisions about a packet to `destination`, and the sockets and chains of the sandbox.

    `is_bound`: the packet has the address of the pod. Otherwise the sandbox's kernel chooses.
    `mark`: what the rules of the host give it.
    Blocks. Raises NoSuchNamespace, NoEntry, KernelRefused.
    """
    path = record.attachment.netns_path
    with (
        for_pod(f"cannot inspect the sandbox of {record.key}"),
        open_sandbox(path, record.identity) as sandbox,
    ):
        from_program = _source(record, destination) if is_bound else None
        first, found, is_cut, chains = namespace.run_inside(
            sandbox, partial(_inside, destination, from_program)
        )
        view = look_at_host(record, destination, mark)
    return replace(view, first=first, listeners=found, is_cut=is_cut, chains=chains)


def look_at_host(record: Record, destination: Prefix, mark: int = 0) -> View:
    """The part of `look` that needs no capability. Raises OSError."""
    source = _source(record, destination)
    with NetlinkSocket() as socket:
        second = _on_host(socket, record.link, source, destination, mark)
        answer = _on_host(socket, second.interface, destination, source, mark)
    tracked, limit = sysctl.tracking_load()
    return View(
        Hop(), second, answer, (), is_cut=True, chains=(), tracked=tracked, tracking_limit=limit
    )


def _source(record: Record, destination: Prefix) -> Prefix | None:
    return next((a for a in record.attachment.addresses if a.family is destination.family), None)


def _on_host(
    socket: NetlinkSocket, link: str, source: Prefix | None, destination: Prefix | None, mark: int
) -> Hop:
    """The decision about a packet that arrives through a device. Without a device there is none."""
    if link in ("", _LOOPBACK):
        return Hop()
    if source is None or destination is None:
        return Hop(refusal="the pod has no address of this family")
    try:
        index = links.decode(socket.get(links.get(link))).index
    except NetlinkError as error:
        return Hop(refusal=f"{link}: {error.strerror}")
    return hops.next_hop(socket, destination, source, index, mark)


def _inside(
    destination: Prefix, source: Prefix | None
) -> tuple[Hop, tuple[Listener, ...], bool, tuple[str, ...]]:
    with NetlinkSocket() as socket:
        first = hops.next_hop(socket, destination, source)
    return first, *_listeners(), tuple(_chains())


def _listeners() -> tuple[tuple[Listener, ...], bool]:
    """The waiting sockets, and whether there are more than are read."""
    found: list[Listener] = []
    for protocol in PROTOCOLS:
        for family in Family:
            # After TooMany the socket holds unread answers.
            with NetlinkSocket(NETLINK_SOCK_DIAG) as socket:
                try:
                    messages = socket.dump_few(listeners.dump(protocol, family), _MAX_SOCKETS)
                except TooMany:
                    return tuple(found), True
            decoded = (listeners.decode(message, protocol) for message in messages)
            found += [each for each in decoded if each is not None]
    return tuple(found), False


def _chains() -> list[str]:
    """Chains of nftables that packets meet, except empty ones that accept."""
    with NetlinkSocket(NETLINK_NETFILTER) as socket:
        try:
            messages = socket.dump_few(_GET_CHAINS, _MAX_CHAINS)
        except TooMany:
            return ["more than are read"]
    return [text for message in messages if (text := _chain(message))]


def _chain(message: Message) -> str:
    """`ip nat PREROUTING`. Empty: no packet meets the chain, or it changes nothing."""
    table, name, hook, policy, uses = 1, 3, 4, 5, 6
    attributes = wire.parse_attributes(message.payload, 4)
    family = _FAMILIES.get(message.payload[0])
    accepts = int.from_bytes(attributes.get(policy, b"\1"), "big") == 1
    is_empty = not any(attributes.get(uses, b""))
    if hook not in attributes or family is None or (is_empty and accepts):
        return ""
    return f"{family} {wire.read_text(attributes[table])} {wire.read_text(attributes[name])}"
