"""Pauses and rates across sites: `make bench-sites`.

All nodes run on this kernel. For the pauses, n2 and n3 stand behind masquerading gateways, n1 and
n4 have public addresses, and all encrypt. For the rate, three nodes send plain VXLAN.
"""

from __future__ import annotations

import random
import socket
import statistics
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from itertools import combinations, cycle, pairwise

from bench import throughput
from bench.figures import Row, command_line, exit_status, markdown
from bench.throughput import Way
from tests.lab.encryption.encrypted_lab import PATIENCE_S
from tests.lab.sites.sites import TWO_HOMES, Site, internal_ips, lab_with_sites, path_to
from tests.lab.sites.traffic import PORT, inside, pod_on, traffic
from tests.waiting import wait_until
from weave.router.v1 import router_pb2
from weave_lab import Lab, LabSpec, Node, Pod
from weave_lab.command import check
from weave_lab.layout import UNDERLAY_IPV4, UNDERLAY_IPV6, WIRE_HOST
from weave_lab.underlay import BRIDGE, ip_batch
from weave_router.core.paths.prober import INTERVAL_S as PROBE_INTERVAL_S

_PARTS = ("address", "relay", "rate")
_INTERVAL_S = 0.02
# A fault is over when each flow has passed for this long. A second pause may follow the first.
_CALM_S = 5.0
_RATE_FLOOR = 0.5
# The host numbers that a gateway gets in turn.
_PUBLIC = range(210, 250)
# Between two public addresses, Linux masquerades with the address of the LAN. Such a mapping would
# stay while the node sends, but a dropped packet leaves none.
_ONLY_PUBLIC = """
table inet only_public {
    chain outgoing {
        type filter hook postrouting priority srcnat + 1
        oifname outside ip saddr 192.168.0.0/16 drop
        oifname outside ip6 saddr fd00::/24 drop
    }
}
"""


@dataclass(frozen=True, slots=True)
class _Flow:
    """The client sends a byte in each interval, and the server returns it."""

    client: Node | Pod
    address: str
    kind: socket.SocketKind = socket.SOCK_DGRAM
    # This pod takes the datagrams instead, and sends nothing.
    sink: Pod | None = None


def main() -> int:
    """Prints the table. Returns the exit status."""
    parser = command_line("bench.sites", __doc__)
    parser.add_argument("--rounds", type=int, default=5, help="of each measurement (default 5)")
    parser.add_argument("--parts", nargs="+", choices=_PARTS, default=_PARTS)
    options = parser.parse_args()
    rows = []
    if {"address", "relay"} & set(options.parts):
        with lab_with_sites("b-sites", nodes=4) as lab, traffic(lab, TWO_HOMES):
            if "address" in options.parts:
                rows += _new_address(lab, options.rounds)
            if "relay" in options.parts:
                rows += _dead_relay(lab, options.rounds)
    if "rate" in options.parts:
        rows += _rate(options.rounds)
    print(markdown(rows, check=options.check))
    return exit_status(rows, check=options.check)


def _new_address(lab: Lab, rounds: int) -> list[Row]:
    """Each packet of the site tells its new address, so each kind of flow runs alone."""
    n1, n2, n3, _ = lab.nodes()
    public, moving, other = map(pod_on, (n1, n2, n3))
    outgoing = {
        "the site sends to a public node": _Flow(moving, public.address),
        "the site sends to the other site": _Flow(moving, other.address),
    }
    incoming = {
        "a public node sends to the idle site": _Flow(public, moving.address, sink=moving),
        "the other site sends to the idle site": _Flow(other, moving.address, sink=moving),
    }
    internal_ip = internal_ips(n2, TWO_HOMES)[0]
    # The server repeats what is not acknowledged, so the site is not idle.
    by_tcp = {
        "TCP from a public node to the InternalIP": _Flow(n1, internal_ip, socket.SOCK_STREAM)
    }
    check([*TWO_HOMES[0].enter(lab), "nft", "-f", "-"], stdin=_ONLY_PUBLIC)
    move = partial(_move, lab, TWO_HOMES[0], cycle(_PUBLIC))
    rows = []
    for flows in (outgoing, incoming, by_tcp):
        trials = []
        for _ in range(rounds):
            _wait_for_paths(lab)
            trials.append(_pauses(flows, move))
        rows += _rows("new public address", trials)
    return rows


def _move(lab: Lab, site: Site, hosts: Iterator[int]) -> None:
    """The kernel forgets the masqueraded connections of an address that it loses."""
    host = next(hosts)
    ip_batch(
        site.netns(lab),
        [
            "address flush dev outside scope global",
            f"address add {UNDERLAY_IPV4}.{host}/24 dev outside",
            f"address add {UNDERLAY_IPV6}:{host}/64 dev outside nodad",
            f"route replace default via {UNDERLAY_IPV4}.{WIRE_HOST}",
            f"route replace default via {UNDERLAY_IPV6}:{WIRE_HOST}",
        ],
    )


def _dead_relay(lab: Lab, rounds: int) -> list[Row]:
    """The relay keeps its carrier and its processes, but none of its packets passes."""
    n1, n2, n3, n4 = lab.nodes()
    flows = {"one site sends to the other": _Flow(pod_on(n2), pod_on(n3).address)}
    wire, trials = lab.layout.wire_netns, []
    for _ in range(rounds):
        _wait_for_paths(lab)
        (relay,) = (n.name for n in (n1, n4) if path_to(n2, n).peer == path_to(n2, n3).via)
        trials.append(_pauses(flows, partial(ip_batch, wire, [f"link set {relay} nomaster"])))
        ip_batch(wire, [f"link set {relay} master {BRIDGE}"])
    return _rows("the relay dies", trials)


def _wait_for_paths(lab: Lab) -> None:
    """Returns when only the two sites have a relay, and all other pairs have their own tunnel."""

    def unsettled() -> list[tuple[str, str]]:
        return [
            (one.name, other.name)
            for one, other in combinations(lab.nodes(), 2)
            for is_relayed in [(one.name, other.name) == ("n2", "n3")]
            if not _has_path(one, other, is_relayed=is_relayed)
        ]

    wait_until(lambda: not unsettled(), PATIENCE_S, state=unsettled)


def _has_path(one: Node, other: Node, *, is_relayed: bool) -> bool:
    tunnels = (router_pb2.TRANSPORT_WIREGUARD, router_pb2.TRANSPORT_VXLAN)
    wanted = (router_pb2.TRANSPORT_RELAY,) if is_relayed else tunnels
    return all(
        path.state == router_pb2.PATH_STATE_ESTABLISHED and path.transport in wanted
        for path in (path_to(one, other), path_to(other, one))
    )


def _pauses(flows: Mapping[str, _Flow], fault: Callable[[], None]) -> dict[str, float]:
    """Returns the longest time between two arrivals of each flow, from the fault on."""
    with ExitStack() as stack:
        arrivals = {name: stack.enter_context(_flowing(flow)) for name, flow in flows.items()}
        wait_until(lambda: all(arrivals.values()), PATIENCE_S)
        # The fault must not always come at the same time after a probe.
        time.sleep(PROBE_INTERVAL_S * (1 + random.SystemRandom().random()))
        for times in arrivals.values():
            del times[:-1]
        fault()
        began = time.monotonic()
        wait_until(lambda: all(_is_calm(times, began) for times in arrivals.values()), PATIENCE_S)
    pauses = {name: max(b - a for a, b in pairwise(times)) for name, times in arrivals.items()}
    print("  " + ", ".join(f"{seconds:.2f} s" for seconds in pauses.values()), flush=True)
    return pauses


def _is_calm(times: Sequence[float], began: float) -> bool:
    resumed = max([began, *(b for a, b in pairwise(times) if b - a > 1)])
    return times[-1] - resumed > _CALM_S


@contextmanager
def _flowing(flow: _Flow) -> Iterator[list[float]]:
    """Sends a flow during the block. The list grows by the time of each arrival."""
    times: list[float] = []
    is_over = threading.Event()

    def send(mouth: socket.socket, ear: socket.socket) -> None:
        while not is_over.wait(_INTERVAL_S):
            with suppress(OSError):
                mouth.send(b".")
            with suppress(OSError):
                while ear.recv(1 << 16):
                    times.append(time.monotonic())

    with ExitStack() as stack:
        make, port = partial(socket.socket, socket.AF_INET, flow.kind), PORT
        mouth = ear = stack.enter_context(inside(flow.client, make))
        if flow.sink:
            ear = stack.enter_context(inside(flow.sink, make))
            ear.bind((flow.address, 0))
            ear.setblocking(False)
            port = ear.getsockname()[1]
        mouth.settimeout(PATIENCE_S)
        mouth.connect((flow.address, port))
        mouth.setblocking(False)
        sender = threading.Thread(target=send, args=[mouth, ear])
        sender.start()
        try:
            yield times
        finally:
            is_over.set()
            sender.join()


def _rows(fault: str, trials: Sequence[Mapping[str, float]]) -> list[Row]:
    rows = []
    for name in trials[0]:
        pauses = [trial[name] for trial in trials]
        median_s = statistics.median(pauses)
        ours = f"{median_s:.2f} s, at worst {max(pauses):.2f} s"
        rows.append(Row(f"longest pause, {fault}: {name}", ours, "", median_s, unit=" s"))
    return rows


def _rate(rounds: int) -> list[Row]:
    """n1 reaches n2 only through n3, and n3 by their own tunnel."""
    with Lab.up(LabSpec(name="b-sites-rate", nodes=3)) as lab:
        n1, n2, n3 = lab.nodes()
        here, there, other = (node.add_pod("a") for node in lab.nodes())
        lab.cut(n1.name, n2.name)
        wait_until(
            lambda: _has_path(n1, n2, is_relayed=True) and _has_path(n1, n3, is_relayed=False),
            PATIENCE_S,
        )
        ours = Way("a relay", there.enter(), here.enter(), there.address)
        reference = Way("the own tunnel", other.enter(), here.enter(), other.address)
        measure = "unencrypted TCP through a relay"
        return throughput.compare(measure, ours, reference, rounds, print, _RATE_FLOOR)


if __name__ == "__main__":
    sys.exit(main())
