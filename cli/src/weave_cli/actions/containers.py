"""`weave ps`: the containers of this node."""

from __future__ import annotations

import argparse
import json
import re
from collections.abc import Sequence
from dataclasses import asdict, dataclass

from weave.ipam.v1 import ipam_pb2
from weave.router.v1 import router_pb2
from weave.types.v1 import types_pb2
from weave_cli.actions import sandboxes
from weave_cli.console import terminal
from weave_cli.console.text import printable
from weave_client import ANSWER_TIMEOUT_S, Node, ServiceError, errors_of
from weave_model.attachment import DOCKER, NODE_CONTAINER_ID, PODMAN
from weave_model.subnets import origin_of

# Shown characters of a container id.
_SHORT_ID = 12
_CONTAINER_ID = re.compile(r"[0-9a-f]+")


@dataclass(frozen=True, slots=True)
class Container:
    """One interface. Only a pod has a namespace."""

    id: str
    interface: str
    mac: str
    addresses: Sequence[str]
    namespace: str
    name: str

    def is_called(self, word: str) -> bool:
        """By its whole id, its name, or namespace/name."""
        return word in (self.id, self.name, f"{self.namespace}/{self.name}")

    def line(self) -> str:
        """As in Weave Net, and then the pod."""
        pod = [f"{self.namespace}/{self.name}"] if self.namespace else []
        return printable(" ".join([short(self.id), self.mac or "-", *self.addresses, *pod]))


def ps(node: Node, arguments: argparse.Namespace) -> tuple[str, int]:
    """Lists the named containers, or all."""
    found = read(node)
    meant = {word: _meant(word, found) for word in arguments.ids}
    for word, some in meant.items():
        if not some:
            terminal.warn(f"no container {word!r} is attached on this node")
    found = [each for each in found if not meant or any(each in some for some in meant.values())]
    if arguments.output == "json":
        return json.dumps(list(map(asdict, found)), indent=4), 0
    return "\n".join(each.line() for each in found), 0


def _meant(word: str, attached: Sequence[Container]) -> list[Container]:
    """An exact name comes before the beginning of an id, also that of a detached container."""
    if exact := [each for each in attached if each.is_called(word)]:
        return exact
    beginning = sandboxes.id_of(word)
    return [each for each in attached if each.id.startswith(beginning)]


def read(node: Node) -> list[Container]:
    """All that has an address. The host's own comes first."""
    with errors_of("ipam"):
        allocations = node.ipam.List(ipam_pb2.ListRequest(), timeout=ANSWER_TIMEOUT_S).allocations
    attached = _attachments(node)
    return [
        _container(each, attached.get(_identity(each.key), router_pb2.Attachment()))
        for each in sorted(allocations, key=lambda each: _order(each.key))
    ]


def _container(allocation: ipam_pb2.Allocation, attachment: router_pb2.Attachment) -> Container:
    key = origin_of(allocation.key)
    workload = attachment.workload if key.network in (DOCKER, PODMAN) else allocation.workload
    id_ = workload.uid if key.network == DOCKER and workload.uid else key.container_id
    addresses = list(allocation.addresses)
    return Container(
        id_, allocation.key.interface, attachment.mac, addresses, workload.namespace, workload.name
    )


def _attachments(node: Node) -> dict[tuple[str, str, str], router_pb2.Attachment]:
    """By key. Empty while the router does not answer, so `ps` still works."""
    try:
        with errors_of("router"):
            request = router_pb2.ListAttachmentsRequest()
            items = node.router.ListAttachments(request, timeout=ANSWER_TIMEOUT_S).items
    except ServiceError:
        return {}
    return {_identity(item.attachment.key): item.attachment for item in items}


def _identity(key: types_pb2.AttachmentKey) -> tuple[str, str, str]:
    return key.network, key.container_id, key.interface


def _order(key: types_pb2.AttachmentKey) -> tuple[bool, tuple[str, str, str]]:
    return key.container_id != NODE_CONTAINER_ID, _identity(key)


def short(container_id: str) -> str:
    """Shortens container ids. Names of namespaces stay whole, because they begin alike."""
    return container_id[:_SHORT_ID] if _CONTAINER_ID.fullmatch(container_id) else container_id
