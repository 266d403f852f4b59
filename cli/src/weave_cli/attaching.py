"""`weave attach` and `weave detach`: an interface of the pod network in a running container."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from weave.cni.v1 import cni_pb2
from weave.ipam.v1 import ipam_pb2
from weave.router.v1 import router_pb2
from weave.types.v1 import types_pb2
from weave_cli import sandboxes, terminal
from weave_cli.failure import Failure
from weave_client import ANSWER_TIMEOUT_S, Node, ServiceError, errors_of
from weave_model.prefix import Prefix

# The interface has the same name as in Weave Net.
INTERFACE = "ethwe"
# A separate network name. A runtime's GC frees unknown attachments, but only in its own network.
NETWORK = "weave-attach"
# ipam may have to ask other peers for an address.
ATTACH_TIMEOUT_S = 65.0


def attach(node: Node, words: Sequence[str], interface: str) -> str:
    """Attaches the namespace that the last word names. The other words are requested addresses.

    Returns the addresses of the interface. A second call returns the same ones.
    """
    *wanted, target = words
    sandbox = _identified(node, sandboxes.find_running(target))
    request = cni_pb2.AttachRequest(
        key=_key(sandbox, interface),
        netns_path=sandbox.netns,
        workload=types_pb2.Workload(name=target),
        requested=[_prefix(node, word) for word in wanted],
    )
    try:
        with errors_of("cni-shim"):
            answer = node.cni.Attach(request, timeout=ATTACH_TIMEOUT_S)
    except ServiceError:
        _let_go_unless_used(node, sandbox)
        raise
    return " ".join(answer.addresses)


def detach(node: Node, target: str, interface: str) -> str:
    """Detaches a namespace, even one that is gone. Returns the addresses that it had."""
    sandbox = _identified(node, sandboxes.find(target))
    request = cni_pb2.DetachRequest(key=_key(sandbox, interface), netns_path=sandbox.netns)
    with errors_of("cni-shim"):
        answer = node.cni.Detach(request, timeout=ATTACH_TIMEOUT_S)
    _let_go_unless_used(node, sandbox)
    if not answer.addresses:
        terminal.warn(f"nothing was detached: {target!r} has no {interface} from `weave attach`")
    return " ".join(answer.addresses)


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
    request = router_pb2.ListAttachmentsRequest(network=NETWORK)
    with errors_of("router"):
        items = node.router.ListAttachments(request, timeout=ANSWER_TIMEOUT_S).items
    attached = {(i.attachment.key.container_id, i.attachment.netns_path) for i in items}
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
    request = router_pb2.ListAttachmentsRequest(network=NETWORK)
    try:
        with errors_of("router"):
            items = node.router.ListAttachments(request, timeout=ANSWER_TIMEOUT_S).items
    except ServiceError:
        return
    if all(item.attachment.key.container_id != sandbox.container_id for item in items):
        sandboxes.let_go(sandbox)


def _key(sandbox: sandboxes.Sandbox, interface: str) -> types_pb2.AttachmentKey:
    return types_pb2.AttachmentKey(
        network=NETWORK, container_id=sandbox.container_id, interface=interface
    )


def _prefix(node: Node, word: str) -> str:
    """Parses `10.32.1.5` or `ip:10.32.1.5`, also with the length of the range. Raises Failure.

    In Weave Net a subnet isolates containers. Here it does not, so a subnet is refused.
    """
    if word.startswith("net:"):
        raise Failure(f"{word}: subnets are not supported; give an address, or none")
    text_, _, length = word.removeprefix("ip:").partition("/")
    try:
        address = Prefix.parse(text_)
        is_subnet = bool(length) and int(length) < address.length
    except ValueError as error:
        raise Failure(f"{word} is not an address") from error
    if is_subnet and int(length) > _range_length(node, address):
        raise Failure(
            f"{word}: subnets do not isolate containers here, all containers reach each other;"
            f" use {text_} without a length"
        )
    return str(address)


def _range_length(node: Node, address: Prefix) -> int:
    """The length of the pod range in the family of `address`. 0: there is no such range."""
    with errors_of("ipam"):
        status = node.ipam.GetStatus(ipam_pb2.GetStatusRequest(), timeout=ANSWER_TIMEOUT_S)
    universes = [Prefix.parse(family.universe) for family in status.families]
    return max((each.length for each in universes if each.family is address.family), default=0)
