"""`weave attach` and `weave detach`: an interface of the pod network in a running container."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import product

from weave.cni.v1 import cni_pb2
from weave.ipam.v1 import ipam_pb2
from weave.router.v1 import router_pb2
from weave.types.v1 import types_pb2
from weave_cli.actions import address_words, sandboxes
from weave_cli.console import terminal
from weave_cli.console.failure import Failure
from weave_client import ANSWER_TIMEOUT_S, Node, ServiceError, errors_of
from weave_model.prefix import Prefix
from weave_model.subnets import NETWORK, is_of_attach, network_of, subnets_of

# The interface has the same name as in Weave Net.
INTERFACE = "ethwe"
# ipam may have to ask other peers for an address.
ATTACH_TIMEOUT_S = 65.0


def attach(node: Node, words: Sequence[str], interface: str) -> str:
    """Attaches the namespace that the last word names. The other words are requested addresses.

    Returns the addresses of the interface. A second call returns the same ones.
    """
    *given, target = words
    wanted = address_words.parse(given, _default_subnets(node) if "/" in "".join(given) else {})
    sandbox = _identified(node, sandboxes.find_running(target))
    request = cni_pb2.AttachRequest(
        key=_key(sandbox, interface, network_of(wanted.subnets)),
        netns_path=sandbox.netns,
        workload=types_pb2.Workload(name=target),
        requested=map(str, wanted.addresses),
    )
    try:
        _refuse_other_subnets(node, request.key)
        with errors_of("cni-shim"):
            answer = node.cni.Attach(request, timeout=ATTACH_TIMEOUT_S)
    except ServiceError, Failure:
        _let_go_unless_used(node, sandbox)
        raise
    return " ".join(answer.addresses)


def detach(node: Node, target: str, interface: str) -> str:
    """Detaches a namespace, even one that is gone. Returns the addresses that it had."""
    sandbox = _identified(node, _attached_as(node, target))
    plain = _key(sandbox, interface, NETWORK)
    key = next((each for each in _allocated(node) if _is_same_interface(each, plain)), plain)
    request = cni_pb2.DetachRequest(key=key, netns_path=sandbox.netns)
    with errors_of("cni-shim"):
        answer = node.cni.Detach(request, timeout=ATTACH_TIMEOUT_S)
    _let_go_unless_used(node, sandbox)
    if not answer.addresses:
        terminal.warn(f"nothing was detached: {target!r} has no {interface} from `weave attach`")
    return " ".join(answer.addresses)


def _attached_as(node: Node, target: str) -> sandboxes.Sandbox:
    """A container that was removed keeps its name here, although another id may begin with it."""
    sandbox = sandboxes.find(target)
    if not sandbox.is_guess:
        return sandbox
    named = [each.key.container_id for each in _allocations(node) if each.workload.name == target]
    return sandboxes.ended(named[0]) if named and sandbox.container_id not in named else sandbox


def _identified(node: Node, sandbox: sandboxes.Sandbox) -> sandboxes.Sandbox:
    """The sandbox with an id that no other namespace has. An attached one keeps its id.

    The readable id has `-` for each character that CNI forbids. So a new attachment only gets it if
    no character was replaced, and no other namespace has it from an earlier release.
    """
    readable = sandbox.container_id
    name = readable.removeprefix("netns-")
    is_exact = sandbox.path == str(sandboxes.NAMED / name)
    if not sandbox.path or (is_exact and "-" not in name) or sandboxes.is_named_here(sandbox):
        return sandbox
    attached = {(each.key.container_id, each.netns_path) for each in _attached(node)}
    is_free = all(each not in (readable, sandbox.unique_id) for each, _ in attached)
    if (readable, sandbox.path) in attached or (is_exact and is_free):
        return sandbox
    return replace(sandbox, container_id=sandbox.unique_id)


def _let_go_unless_used(node: Node, sandbox: sandboxes.Sandbox) -> None:
    """Removes the name that the namespace got here, unless another interface still needs it.

    If the router does not answer, the name stays.
    """
    if not sandboxes.is_named_here(sandbox):
        return
    with suppress(ServiceError):
        if all(each.key.container_id != sandbox.container_id for each in _attached(node)):
            sandboxes.let_go(sandbox)


def _key(sandbox: sandboxes.Sandbox, interface: str, network: str) -> types_pb2.AttachmentKey:
    return types_pb2.AttachmentKey(
        network=network, container_id=sandbox.container_id, interface=interface
    )


def _attached(node: Node) -> list[router_pb2.Attachment]:
    request = router_pb2.ListAttachmentsRequest()
    with errors_of("router"):
        items = node.router.ListAttachments(request, timeout=ANSWER_TIMEOUT_S).items
    return [item.attachment for item in items if is_of_attach(item.attachment.key.network)]


def _allocated(node: Node) -> list[types_pb2.AttachmentKey]:
    return [each.key for each in _allocations(node)]


def _allocations(node: Node) -> list[ipam_pb2.Allocation]:
    """Also those whose namespace is gone."""
    with errors_of("ipam"):
        found = node.ipam.List(ipam_pb2.ListRequest(), timeout=ANSWER_TIMEOUT_S).allocations
    return [each for each in found if is_of_attach(each.key.network)]


def _is_same_interface(one: types_pb2.AttachmentKey, other: types_pb2.AttachmentKey) -> bool:
    return (one.container_id, one.interface) == (other.container_id, other.interface)


def _refuse_other_subnets(node: Node, key: types_pb2.AttachmentKey) -> None:
    for other in _allocated(node):
        if other.network != key.network and _is_same_interface(other, key):
            raise Failure(
                f"{key.interface} is in another subnet: detach it first, or give --interface"
            )
        for ours, theirs in product(subnets_of(key.network), subnets_of(other.network)):
            if ours != theirs and ours.overlaps(theirs):
                raise Failure(f"{ours} overlaps {theirs}, the subnet of {other.container_id}")


def _default_subnets(node: Node) -> dict[Prefix, Prefix]:
    with errors_of("ipam"):
        status = node.ipam.GetStatus(ipam_pb2.GetStatusRequest(), timeout=ANSWER_TIMEOUT_S)
    return {Prefix.parse(f.universe): Prefix.parse(f.default_subnet) for f in status.families}
