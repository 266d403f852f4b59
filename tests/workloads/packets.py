"""Workloads that depend on a property of their packets, which plain sockets show best."""

import contextlib
import socket
import sys
from dataclasses import replace

from tests.kernel.namespaces import netns
from tests.kernel.packets import tcp_segment
from tests.kernel.strays import _numbers
from tests.waiting import wait_until
from tests.workloads import hosts
from tests.workloads.ends import PATIENCE_S
from tests.workloads.workloads import ask, connect, talk, target, workload

_OUR_UDP_PORTS = range(6783, 6787)
# The module `socket` lacks these constants of Linux.
_UDP_NO_CHECK6_RX, _UDP_SEGMENT = 102, 103
_TCP_FASTOPEN_CONNECT, _TCPI_OPT_SYN_DATA = 30, 32
_IPPROTO_MPTCP, _SOL_MPTCP, _MPTCP_INFO = 262, 284, 1
_IPV6_MTU = 24
_FIN_ACK = 0x11


# Source ports


@workload(depends_on_host=True)
def hole_punching(scene):
    """A peer sends to the address that a third host has seen."""
    own = scene.pod.socket()
    peer = scene.outside.at(hosts.SECOND_OUTSIDE[scene.version]).socket()
    public = ask(own, scene.outside.socket())
    own.sendto(b"opens the way", peer.getsockname())
    assert peer.recvfrom(100)[1][:2] == public
    peer.sendto(b"hello", public)
    assert own.recv(100) == b"hello"


@workload()
def ike(scene):
    """IKE and ESP in UDP use the same port at both ends."""
    for port in (500, 4500):
        assert (
            ask(scene.pod.socket(port=port), scene.outside.socket(port=port), size=1200)[1] == port
        )


@workload()
def reserved_source_port(scene):
    """An NFS server accepts only ports below 1,024."""
    near, far = connect(scene.pod, scene.outside, port=2049, source_port=800)
    talk(near, far)
    assert far.getpeername()[1] < 1024


@workload()
def same_source_port(scene):
    """Two pods use one port for one server, so the node can keep only one of them."""
    server = scene.outside.socket()
    clients = [pod.socket(port=7123) for pod in (scene.pod, scene.near)]
    assert len({ask(client, server) for client in clients * 2}) == 2


@workload()
def simultaneous_open(scene):
    """TCP hole punching: the peer's SYN goes to the port from which the pod has sent its own."""
    public, _ = ask(scene.pod.socket(), scene.outside.socket())
    near, far = (end.socket(socket.SOCK_STREAM) for end in (scene.pod, scene.outside))
    port = far.getsockname()[1]
    # The peer's own NAT drops the SYN of the pod.
    rule = f"tcp dport {port} tcp flags == syn drop"
    scene.outside.table("inet nat", f"chain c {{ type filter hook input priority 1; {rule}; }}")
    has_arrived = scene.outside.counter("input", f"tcp dport {port}")
    near.setblocking(False)
    near.connect_ex(far.getsockname())
    wait_until(has_arrived, PATIENCE_S)
    near.settimeout(PATIENCE_S)
    far.connect((public, near.getsockname()[1]))
    talk(near, far)


# The ports of our nodes, at other machines


@workload("outside", "lan", "far", "service", "outside_service")
def to_our_ports(scene, name):
    server, address = target(scene, name)
    talk(*connect(scene.pod, server, address, port=6783))
    for port in _OUR_UDP_PORTS:
        ask(scene.pod.socket(), server.socket(port=port), address)


@workload("outside", "far", "other_node")
def from_our_ports(scene, name):
    server, _ = target(scene, name)
    talk(*connect(scene.pod, server, source_port=6783))
    for port in _OUR_UDP_PORTS:
        own, other = scene.pod.socket(port=port), server.socket()
        for size in (100, 100, 1200):
            ask(own, other, size=size)


@workload("near", "far")
def client_from_our_ports(scene, name):
    pod = getattr(scene, name)
    address = scene.node_port(pod, 30082, is_local=name == "near").address
    talk(*connect(scene.lan, pod, address, port=30082, source_port=6783))
    server = pod.socket(port=30082)
    for port in _OUR_UDP_PORTS:
        ask(scene.lan.socket(port=port), server, address)


@workload()
def host_program_to_our_ports(scene):
    """The sender has the network of the node, and is not root."""
    for port in _OUR_UDP_PORTS:
        server = scene.outside.socket(port=port)
        send = f"socat -u OPEN:/dev/zero,readbytes=100 UDP-SENDTO:{scene.outside.host}:{port}"
        scene.node.run(f"setpriv --reuid 65534 {send}")
        assert server.recv(200) == bytes(100)


@workload("outside", "far")
def dhcp_relay(scene, name):
    """Pods must not configure a node, but may use the ports of DHCP elsewhere."""
    server, _ = target(scene, name)
    one, other = scene.pick((67, 68), (547, 546))
    for own, port in ((one, other), (other, one)):
        ask(scene.pod.socket(port=own), server.socket(port=port))


# Discovery among the pods of a node


def _hear(receiver, sender, address):
    """An announcement is repeated, because a join takes a moment."""
    receiver.settimeout(0.1)

    def is_heard():
        sender.sendto(b"here", address)
        with contextlib.suppress(TimeoutError):
            return receiver.recv(10) == b"here"

    wait_until(is_heard, PATIENCE_S)


@workload("mdns", "ssdp", "all_nodes")
def multicast(scene, name):
    groups = {
        "mdns": ("224.0.0.251", "ff02::fb"),
        "ssdp": ("239.255.255.250", "ff05::c"),
        "all_nodes": ("224.0.0.1", "ff02::1"),
    }
    group = scene.pick(*groups[name])
    receiver = scene.near.at(scene.pick("0.0.0.0", "::")).socket(port=5353)
    receiver.setsockopt(
        *scene.pick(
            (socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP),
            (socket.IPPROTO_IPV6, socket.IPV6_JOIN_GROUP),
        ),
        socket.inet_pton(scene.near.family, group) + bytes(4),
    )
    # The kernel chooses the source, as it does for most programs.
    _hear(receiver, scene.pod.at(scene.pick("0.0.0.0", "::")).socket(), (group, 5353))


@workload(versions=(6,))
def link_local(scene):
    listed = scene.near.run("ip -6 -brief address show eth0 scope link")
    address = listed.split()[-1].partition("/")[0]
    index = scene.pod.space.call(lambda: socket.if_nametoindex("eth0"))
    receiver, sender = scene.near.at("::").socket(port=5355), scene.pod.at("::").socket()
    _hear(receiver, sender, (address, 5355, 0, index))


@workload(versions=(4,))
def broadcast(scene):
    sender = scene.pod.socket()
    sender.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
    _hear(scene.near.at("0.0.0.0").socket(port=5354), sender, ("255.255.255.255", 5354))


# Tunnels of a pod


@workload("outside_4789", "far_4789", "outside_6784", "far_6784")
def vxlan(scene, variant):
    name, port = variant.split("_")
    pod, (server, _) = scene.new_pod(), target(scene, name)
    pod.ip(f"link add own type vxlan id 7 remote {server.address} dstport {port}")
    pod.ip("address add 172.31.0.1/24 dev own", "link set own up")
    pod.ip("neighbour add 172.31.0.2 lladdr 02:00:00:00:00:02 dev own")
    receiver = server.socket(port=int(port))
    receiver.setsockopt(socket.IPPROTO_UDP, _UDP_NO_CHECK6_RX, 1)
    pod.at("172.31.0.1").socket().sendto(b"inner", ("172.31.0.2", 9))
    while not receiver.recv(2000).endswith(b"inner"):
        pass


@workload("outside", "far")
def ip_protocols(scene, name):
    """Packets without ports: IP in IP, GRE, ESP and a protocol for experiments."""
    server, _ = target(scene, name)
    gre = bytes.fromhex("00000800") + bytes(40)
    for protocol in (4, 47, 50, 253):
        near, far = (end.socket(socket.SOCK_RAW, 0, protocol) for end in (scene.pod, server))
        near.sendto(gre, (server.address, 0))
        received, source = far.recvfrom(200)
        far.sendto(gre, source)
        assert received.endswith(gre)
        assert near.recv(200).endswith(gre)


# Headers and options


@workload("outside", "far")
def dscp_and_ecn(scene, name):
    server, _ = target(scene, name)
    near, far = scene.pod.socket(), server.socket()
    level, option, report = scene.pick(
        (socket.IPPROTO_IP, socket.IP_TOS, socket.IP_RECVTOS),
        (socket.IPPROTO_IPV6, socket.IPV6_TCLASS, socket.IPV6_RECVTCLASS),
    )
    far.setsockopt(level, report, 1)
    ask(near, far)
    for value in (0xB8, 0x01, 0x02, 0x03, 0x8A) * 3:
        near.setsockopt(level, option, value)
        near.sendto(b"?", far.getsockname())
        ((_, _, seen),) = far.recvmsg(10, 100)[1]
        assert int.from_bytes(seen, sys.byteorder) == value


@workload("outside", "far")
def fast_open(scene, name):
    """The second connection has its data in the SYN."""
    server, _ = target(scene, name)
    for end in (scene.pod, server):
        end.sysctl("ipv4.tcp_fastopen=3")
    listening = server.socket(socket.SOCK_STREAM)
    listening.setsockopt(socket.IPPROTO_TCP, socket.TCP_FASTOPEN, 5)
    listening.listen()
    for _ in range(2):
        near = scene.pod.socket(socket.SOCK_STREAM)
        near.setsockopt(socket.IPPROTO_TCP, _TCP_FASTOPEN_CONNECT, 1)
        near.connect(listening.getsockname())
        near.sendall(b"early")
        far = scene.stack.enter_context(listening.accept()[0])
        far.settimeout(PATIENCE_S)
        assert far.recv(10) == b"early"
        talk(near, far)
    assert near.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 8)[5] & _TCPI_OPT_SYN_DATA


@workload("outside", "far")
def mptcp(scene, name):
    server, _ = target(scene, name)
    # Some kernels begin each namespace with MPTCP off.
    for end in (scene.pod, server):
        end.space.set_sysctl("net/mptcp/enabled", "1")
    near, far = connect(scene.pod, server, protocol=_IPPROTO_MPTCP)
    talk(near, far)
    # This fails after a fallback to plain TCP.
    assert near.getsockopt(_SOL_MPTCP, _MPTCP_INFO, 8)


@workload("outside", "far", "service", versions=(6,))
def extension_headers(scene, name):
    server, address = target(scene, name)
    padding = bytes([0, 0, 1, 4, 0, 0, 0, 0])
    for option in (socket.IPV6_DSTOPTS, socket.IPV6_HOPOPTS):
        near, far = scene.pod.socket(), server.socket()
        near.setsockopt(socket.IPPROTO_IPV6, option, padding)
        for _ in range(3):
            ask(near, far, address)
        ends = connect(scene.pod, server, address)
        ends[0].setsockopt(socket.IPPROTO_IPV6, option, padding)
        talk(*ends, size=1000)


@workload("outside", "far")
def segmented_datagrams(scene, name):
    """QUIC servers hand several datagrams to the kernel at once."""
    server, _ = target(scene, name)
    near, far = scene.pod.socket(), server.socket()
    near.setsockopt(socket.IPPROTO_UDP, _UDP_SEGMENT, 1200)
    for _ in range(3):
        ask(near, far)
        near.sendto(bytes(12_000), far.getsockname())
        assert [len(far.recv(20_000)) for _ in range(10)] == [1200] * 10


@workload("outside", "far", "service")
def closed_port(scene, name):
    server, address = target(scene, name)
    server.sysctl("ipv4.icmp_ratelimit=0", "ipv6.icmp.ratelimit=0")
    datagrams = scene.pod.socket()
    datagrams.connect((address, 9))
    datagrams.send(b"?")
    for attempt in (
        lambda: datagrams.recv(1),
        lambda: scene.pod.socket(socket.SOCK_STREAM).connect((address, 9)),
    ):
        try:
            attempt()
        except ConnectionRefusedError:
            continue
        raise AssertionError("the port is open")


@workload(bridge_fails="the node answers the segment with a reset")
def stray_fin(scene):
    """A masqueraded connection gets a segment with FIN from far ahead of its window."""
    near, far = connect(scene.pod, scene.outside)
    talk(near, far)
    (source, port), (public, public_port) = far.getsockname()[:2], far.getpeername()[:2]
    sent, received = _numbers(far)
    numbers = (sent + (1 << 28)) % (1 << 32), received
    segment = tcp_segment(source, public, (port, public_port), numbers, _FIN_ACK)
    has_arrived = scene.node.counter("prerouting", f"tcp sport {port} tcp flags & fin != 0")
    scene.outside.socket(socket.SOCK_RAW, 0, socket.IPPROTO_TCP).sendto(segment, (public, 0))
    wait_until(has_arrived, PATIENCE_S)
    # An answer to this ping follows a reset on its way.
    scene.pod.run(f"ping -n -c 1 -w {PATIENCE_S} {source}")
    talk(near, far)


# Clients of a pod


def _serve(client, pod, address, port=0):
    talk(*connect(client, pod, address, port=port))
    near, far = client.socket(), pod.socket(port=port)
    if client.family == socket.AF_INET6:
        # As DNS servers do. Otherwise the first datagram only finds the MTU of the pod.
        near.setsockopt(socket.IPPROTO_IPV6, _IPV6_MTU, 1280)
    for size in (100, 4000):
        ask(near, far, address, size)


@workload()
def hairpin(scene):
    _serve(scene.pod, scene.pod, scene.service(scene.pod).address)


@workload("node", "other_node")
def client_on(scene, name):
    _serve(getattr(scene, name), scene.pod, scene.pod.address)


@workload()
def routed_client(scene):
    """The LAN has a route to the pod through its node."""
    scene.lan.ip(f"route add {scene.pod.address} via {scene.node.address}")
    scene.stack.callback(scene.lan.ip, f"route delete {scene.pod.address}")
    _serve(scene.lan, scene.pod, scene.pod.address)


@workload("near", "far", depends_on_host=True)
def node_port(scene, name):
    pod = getattr(scene, name)
    _serve(scene.lan, pod, scene.node_port(pod, 30080, is_local=name == "near").address, 30080)


@workload(bridge_fails="the answer leaves through the second interface", depends_on_host=True)
def second_interface(scene):
    """The pod also has a macvlan device in the LAN of its client, with only an address."""
    pod = scene.new_pod()
    scene.node.ip(f"link add net1 link {scene.site.uplink} netns {pod.space.path} type macvlan")
    own = scene.pick("10.99.0.77/24", "fd99::77/64 nodad")
    pod.ip(f"address add {own} dev net1", "link set net1 up")
    talk(*connect(scene.lan, pod, scene.node_port(pod, 30081, is_local=True).address, port=30081))
    talk(*connect(scene.lan, pod.at(own.partition("/")[0])))


@workload()
def nested_containers(scene):
    """A pod masquerades containers of its own, as Docker in a pod does."""
    pod = scene.new_pod()
    container = replace(pod, space=scene.stack.enter_context(netns("nested")))
    gateway, own, length = scene.pick(("172.17.0.1", "172.17.0.2", 16), ("fd17::1", "fd17::2", 64))
    pod.sysctl("ipv4.ip_forward=1", "ipv6.conf.all.forwarding=1", "ipv6.conf.default.accept_dad=0")
    pod.ip(f"link add docker0 type veth peer eth0 netns {container.space.name}")
    for end, device, address in ((pod, "docker0", gateway), (container, "eth0", own)):
        end.ip(f"address add {address}/{length} dev {device} {scene.pick('', 'nodad')}")
        end.ip(f"link set {device} up")
    container.ip(f"route add default via {gateway}")
    rule = 'iifname "docker0" masquerade'
    pod.table("inet docker", f"chain c {{ type nat hook postrouting priority srcnat; {rule}; }}")
    for server in (scene.outside, scene.far):
        talk(*connect(container.at(own), server))
