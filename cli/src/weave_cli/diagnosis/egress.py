"""`weave status egress`: the addresses, gateways and pods of each entry of the option `egress`."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence

import msgspec

from weave.router.v1 import router_pb2
from weave_cli.console.text import printable
from weave_cli.sources.answers import Answers, holders_of

# The states of the path to a holder that is not the node itself.
REACHED, FAILED = "established", "failed"
_NAMED = 10


class Holder(msgspec.Struct, rename="pascal", frozen=True):
    """A node that says it has an address."""

    node: str
    path: str


class Gateway(msgspec.Struct, rename="pascal", frozen=True):
    """Where one family leaves. Without a `node` it does not, for this `reason`."""

    family: int
    node: str
    address: str
    via: str
    reason: str
    # The entry has no address of the family, which is no fault.
    no_address: bool


class Entry(msgspec.Struct, rename="pascal", frozen=True):
    """An entry as one node sees it, in the form of `weave report`. `pods` are the node's own."""

    selector: str
    to: list[str]
    addresses: dict[str, list[Holder]]
    gateways: list[Gateway]
    pods: list[str]

    @property
    def title(self) -> str:
        """`payments/* to 198.51.100.0/24`."""
        return f"{self.selector} to {', '.join(self.to) or 'all outside the cluster'}"


def status(answers: Answers) -> str:
    """What this node knows."""
    if answers.router is None:
        return answers.problems["router"]
    return render({"": entries(answers)}) or "No pod has an egress address on this node."


def entries(answers: Answers) -> list[Entry]:
    """Those of the router."""
    return read_entries(answers.router.egress if answers.router else (), holders_of(answers))


def read_entries(told: Iterable[router_pb2.EgressEntry], states: Mapping[str, str]) -> list[Entry]:
    """`states` has the state of the path to each holder."""

    def holder(peer: router_pb2.EgressPeer) -> Holder:
        return Holder(name_of(peer), states.get(peer.name, "unknown"))

    return [
        Entry(
            f"{each.namespace}/{each.name}",
            list(each.to),
            {address.address: list(map(holder, address.holders)) for address in each.addresses},
            [
                Gateway(
                    g.family, name_of(g.peer), g.address, name_of(g.via), g.reason, g.no_address
                )
                for g in each.gateways
            ],
            sorted(pod.name for pod in each.pods),
        )
        for each in told
    ]


def name_of(peer: router_pb2.EgressPeer) -> str:
    """The readable name. Empty: there is no such peer."""
    return peer.nickname or peer.name


def by_title(nodes: Mapping[str, Sequence[Entry]]) -> dict[str, dict[str, Entry]]:
    """The views that the nodes have of each entry."""
    found: dict[str, dict[str, Entry]] = {}
    for node, listed in nodes.items():
        for entry in listed:
            found.setdefault(entry.title, {}).setdefault(node, entry)
    return found


def holders(views: Iterable[Entry]) -> dict[str, dict[str, set[str]]]:
    """For each address the nodes that have it, each with the states of the paths to it."""
    found: dict[str, dict[str, set[str]]] = {}
    for view in views:
        for address, listed in view.addresses.items():
            states = found.setdefault(address, {})
            for each in listed:
                states.setdefault(each.node, set()).add(each.path)
    return found


def render(nodes: Mapping[str, Sequence[Entry]]) -> str:
    """Each entry once. Where the nodes differ, a line names those that it is about."""
    blocks = ([title, *_lines(views)] for title, views in by_title(nodes).items())
    return "\n\n".join("\n".join(map(printable, block)) for block in blocks)


def few(names: Iterable[str]) -> str:
    """The first names, and the number of the others."""
    listed = sorted(names)
    more = f" and {len(listed) - _NAMED} more" if len(listed) > _NAMED else ""
    return ", ".join(listed[:_NAMED]) + more


def _lines(views: Mapping[str, Entry]) -> Iterator[str]:
    for address, states in holders(views.values()).items():
        nodes = (f"{n} (unreachable)" if s == {FAILED} else n for n, s in states.items())
        yield f"  address  {address} on {few(nodes) or 'no node'}"
    users: defaultdict[str, list[str]] = defaultdict(list)
    for node, view in views.items():
        for gateway in view.gateways:
            users[_gateway_text(gateway)].append(node)
    for text, using in sorted(users.items()):
        yield f"  gateway  {text}{f' (for {few(using)})' if len(using) < len(views) else ''}"
    pods = few(pod for view in views.values() for pod in view.pods)
    yield f"  pods     {pods or 'none'}{' on this node' if '' in views else ''}"


def _gateway_text(gateway: Gateway) -> str:
    if not gateway.node:
        return f"IPv{gateway.family}: {'none' if gateway.no_address else 'NONE'}, {gateway.reason}"
    via = f", through the relay {gateway.via}" if gateway.via else ""
    return f"IPv{gateway.family}: {gateway.node}, as {gateway.address}{via}"
