"""What must hold at all times, and what must hold once the faults have ended."""

from itertools import permutations

from weave.router.v1 import router_pb2 as pb
from weave_router.core.encryption import Mode
from weave_router.core.planner.peer_path import PathState, Transport
from weave_router.core.rules.closed_ports import SPARE_PORT, TUNNEL_PORT
from weave_router.core.state import RELAY_TABLE
from weave_router.service.servicer import write_path
from weave_runtime.rpc.messages import write_address


def are_trusted(*pair):
    return all(host.subnets and not host.nat for host in pair)


def check_kernel(host):
    for other in host.network.hosts:
        if host.mode is Mode.ON and not are_trusted(host, other):
            assert not host.sends_plaintext(other), f"{host} is on, with plaintext to {other}"


def check_health(router):
    for name, path in router.paths.wanted.paths.items():
        if path.health.is_encrypted and path.health.state is PathState.ESTABLISHED:
            hop = path.route.via or name
            assert hop in router.proven, f"{router.host}: established without an encrypted probe"


def check_plan(router, kernel):
    routes = {r.destination: r for r in kernel.routes if r.table != RELAY_TABLE}
    for other in router.others.values():
        entry = next((each for each in kernel.fdb if each.mac == other.mac), None)
        _check_status(router, other, routes, entry)
        if entry and entry.remote == other.overlay:
            router.encrypted_under[other] = router.paths.own.choice
        elif entry and not are_trusted(router.host, other):
            _check_plaintext(router, other)
        if device := router.host.devices.get(routes[other.block].link):
            block = other.block.to_bytes(), other.block.length
            keys = {key for key, peer in device.peers.items() if block in peer.ranges}
            assert keys <= device.headers, f"{router.host}: sleeve lacks the headers for {other}"


def _check_plaintext(router, other):
    what, choice = f"{router.host} sends plaintext to {other}", router.paths.own.choice
    told = router.node.mesh.endpoints.get(other.name)
    if told is None:
        assert router.ran_unencrypted, f"{what}, whose mode is unknown"
        return
    assert told.offer.mode is not Mode.ON, f"{what}, which is on"
    was_encrypted = choice and router.encrypted_under.pop(other, None) == choice
    if was_encrypted and choice.mode is not Mode.OFF:
        assert not told.offer.key, f"{what} again"


def _check_status(router, other, routes, entry):
    status = write_path(router.node, other.name, router.node.peer_paths()[other.name])
    route, inside = routes[other.block], routes.get(other.overlay)
    relays = (h for h in router.others.values() if h is not other and h.address == route.gateway)
    via = next((str(host.name) for host in relays), "")
    planned = (
        route.link,
        via,
        write_address(entry.remote) if entry else "",
        inside.link if inside else "",
    )
    differs = f"{router.host}: the status differs from the plan {planned}: {status}"
    assert (status.device, status.via, status.vtep, status.wireguard_device) == planned, differs
    if via or not entry:
        assert status.transport == (pb.TRANSPORT_RELAY if via else pb.TRANSPORT_BLOCKED), differs
    elif inside:
        assert status.transport in (pb.TRANSPORT_WIREGUARD, pb.TRANSPORT_TCP), differs
    else:
        plain = pb.TRANSPORT_VXLAN, entry.port or TUNNEL_PORT, False
        assert (status.transport, status.udp_port, status.encrypted) == plain, differs


def why_not_recovered(cluster, mode):
    """Empty: all nodes have the mode and one key, and all pods reach each other."""
    for host, other in permutations(cluster.hosts, 2):
        if host.mode is not mode or len(host.devices) > 1:
            return f"{host} is {host.mode}, with {list(host.devices)}"
        path = host.router.paths.wanted.paths[other.name]
        if path.health.is_across_nat != bool(host.nat or other.nat) or path.is_nat_relay:
            return f"{host} misjudges the NAT on its path to {other}: {path}"
        # Only WireGuard passes NAT.
        if mode is Mode.OFF and (host.nat or other.nat):
            continue
        hops = cluster.hops(host, other)
        if not hops or path.health.state is not PathState.ESTABLISHED:
            return f"{host} does not reach {other}: {path}"
        is_plain = any(one.sends_plaintext(next_) for one, next_ in hops)
        if mode is Mode.ON and is_plain and not (len(hops) == 1 and are_trusted(host, other)):
            return f"plaintext on the way {hops}"
        is_usual = path.transport in (Transport.VXLAN, Transport.WIREGUARD) and path.endpoint
        if not cluster.blocked and not (is_usual and path.endpoint.port != SPARE_PORT):
            return f"{host} keeps a detour to {other}: {path}"
    return ""
