"""Stands in for the agent of Weave Net 2.8 or of flannel on one node. Run it inside that node.

It builds their devices, routes, rules and files, holds their sockets, prints `ready`, and stays.
Everything except the sockets outlives it, and a second start changes nothing. It needs only the
standard library, bash, iproute2, iptables, and the CNI plugins bridge, host-local and portmap.

Unlike Weave Net it does not encrypt, and its policy rules allow the whole range without asking the
API. Its `vxlan-6784` is a port of the bridge, and `datapath` is an idle device, because many
kernels lack Open vSwitch. With `--sleeve` this process carries the packets, as the router does.

The kind `k3s` is the flannel inside k3s. It has no socket, and leaves the CNI files to k3s.
"""

from __future__ import annotations

import argparse
import base64
import contextlib
import ctypes
import fcntl
import hashlib
import ipaddress
import json
import os
import shlex
import signal
import socket
import struct
import subprocess
import sys
from multiprocessing.connection import wait
from pathlib import Path

RANGES = {"weave": "10.32.0.0/12", "flannel": "10.244.0.0/16", "k3s": "10.42.0.0/16"}
_NETLINK_NETFILTER = 12
_NESTED, _BIG_ENDIAN = 0x8000, 0x4000
_KNOWN = "-m state --state RELATED,ESTABLISHED"
_NEW = "-m state --state NEW"
_UNMARKED = "-m mark ! --mark 0x40000/0x40000"
_ALLOWED_SET = "weave-;rGqyMIl1HN^cfDki~Z$3]6!N"
_ALLOWED = f'-m comment --comment "DefaultAllow isolation" -m set --match-set {_ALLOWED_SET}'
_NPC_ON_BRIDGE = '-m comment --comment "NOTE: this must go before KUBE-FORWARD"'
_WEAVE_NAT = """
        -A WEAVE -m set --match-set weaver-no-masq-local dst \
            -m comment --comment "Prevent SNAT to locally running containers" -j RETURN
        -A WEAVE -s {all} -d 224.0.0.0/4 -j RETURN
        -A WEAVE ! -s {all} -d {all} -j MASQUERADE
        -A WEAVE -s {all} ! -d {all} -j MASQUERADE"""
_WEAVE_RULES = {
    "filter": f"""
        -N WEAVE-CANARY
        -N WEAVE-NPC
        -N WEAVE-NPC-DEFAULT
        -N WEAVE-NPC-INGRESS
        -N WEAVE-NPC-EGRESS
        -N WEAVE-NPC-EGRESS-ACCEPT
        -N WEAVE-NPC-EGRESS-CUSTOM
        -N WEAVE-NPC-EGRESS-DEFAULT
        -A WEAVE-NPC {_KNOWN} -j ACCEPT
        -A WEAVE-NPC -d 224.0.0.0/4 -j ACCEPT
        -A WEAVE-NPC -m physdev --physdev-out {{port}} --physdev-is-bridged -j ACCEPT
        -A WEAVE-NPC {_NEW} -j WEAVE-NPC-DEFAULT
        -A WEAVE-NPC {_NEW} -j WEAVE-NPC-INGRESS
        -A WEAVE-NPC-DEFAULT {_ALLOWED} dst -j ACCEPT
        -A WEAVE-NPC-EGRESS {_KNOWN} -j ACCEPT
        -A WEAVE-NPC-EGRESS -m physdev --physdev-in {{port}} --physdev-is-bridged -j RETURN
        -A WEAVE-NPC-EGRESS -m addrtype --dst-type LOCAL -j RETURN
        -A WEAVE-NPC-EGRESS -d 224.0.0.0/4 -j RETURN
        -A WEAVE-NPC-EGRESS {_NEW} -j WEAVE-NPC-EGRESS-DEFAULT
        -A WEAVE-NPC-EGRESS {_NEW} {_UNMARKED} -j WEAVE-NPC-EGRESS-CUSTOM
        -A WEAVE-NPC-EGRESS {_NEW} {_UNMARKED} -j NFLOG --nflog-group 86
        -A WEAVE-NPC-EGRESS {_UNMARKED} -j DROP
        -A WEAVE-NPC-EGRESS-ACCEPT -j MARK --set-xmark 0x40000/0x40000
        -A WEAVE-NPC-EGRESS-DEFAULT {_ALLOWED} src -j WEAVE-NPC-EGRESS-ACCEPT
        -A INPUT -d 127.0.0.1 -p tcp --dport 6784 -m addrtype ! --src-type LOCAL \
            -m conntrack ! --ctstate RELATED,ESTABLISHED \
            -m comment --comment "Block non-local access to Weave Net control port" -j DROP
        -A INPUT -i weave -j WEAVE-NPC-EGRESS
        -I FORWARD 1 -i weave {_NPC_ON_BRIDGE} -j WEAVE-NPC-EGRESS
        -I FORWARD 2 -o weave {_NPC_ON_BRIDGE} -j WEAVE-NPC
        -I FORWARD 3 -o weave {_NEW} -j NFLOG --nflog-group 86
        -I FORWARD 4 -o weave -j DROP
        -I FORWARD 5 -i weave ! -o weave -j ACCEPT
        -I FORWARD 6 -o weave -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT""",
    "mangle": "-N WEAVE-CANARY",
    # A real node can have these rules twice.
    "nat": f"""
        -N WEAVE-CANARY
        -N WEAVE{_WEAVE_NAT * 2}
        -A POSTROUTING -j WEAVE""",
}
_IPSEC_RULES = {
    "filter": """
        -N WEAVE-IPSEC-IN
        -A INPUT -j WEAVE-IPSEC-IN
        -A OUTPUT ! -p 50 -m policy --dir out --pol none -m mark --mark 0x20000/0x20000 -j DROP""",
    "mangle": """
        -N WEAVE-IPSEC-IN
        -N WEAVE-IPSEC-OUT
        -A INPUT -j WEAVE-IPSEC-IN
        -A OUTPUT -j WEAVE-IPSEC-OUT""",
}
_FORWARD, _MASQ = (f'-m comment --comment "flanneld {each}"' for each in ("forward", "masq"))
_FLANNEL_RULES = {
    "filter": f"""
        -N FLANNEL-FWD
        -A FLANNEL-FWD -s {{all}} {_FORWARD} -j ACCEPT
        -A FLANNEL-FWD -d {{all}} {_FORWARD} -j ACCEPT
        -A FORWARD {_FORWARD} -j FLANNEL-FWD""",
    "nat": f"""
        -N FLANNEL-POSTRTG
        -A FLANNEL-POSTRTG -m mark --mark 0x4000/0x4000 {_MASQ} -j RETURN
        -A FLANNEL-POSTRTG -s {{own}} -d {{all}} {_MASQ} -j RETURN
        -A FLANNEL-POSTRTG -s {{all}} -d {{own}} {_MASQ} -j RETURN
        -A FLANNEL-POSTRTG ! -s {{all}} -d {{own}} {_MASQ} -j RETURN
        -A FLANNEL-POSTRTG -s {{all}} ! -d 224.0.0.0/4 {_MASQ} -j MASQUERADE --random-fully
        -A FLANNEL-POSTRTG ! -s {{all}} -d {{all}} {_MASQ} -j MASQUERADE --random-fully
        -A POSTROUTING {_MASQ} -j FLANNEL-POSTRTG""",
}
# What each plugin does before the plugin `bridge` does the work.
_ASK_ROUTER = """
case $CNI_COMMAND in ADD | DEL)
    : <>/dev/tcp/127.0.0.1/6784 || {{ echo '{{"code":100,"msg":"no router"}}'; exit 1; }}
esac"""
# Weave Net's name for the host end of a pod.
_NAME_VETH = """
if [ "$CNI_COMMAND" = ADD ]; then
    result=$({plugins}/bridge) || {{ echo "$result"; exit 1; }}
    [[ $result =~ veth([0-9a-f]{{7}})[0-9a-f] ]] || exit 1
    old=${{BASH_REMATCH[0]}} new=vethwepl${{BASH_REMATCH[1]}} PATH=/usr/sbin:/usr/bin
    ip link set "$old" down && ip link set "$old" name "$new" up && echo "${{result/$old/$new}}"
    exit
fi"""
_KEEP_FILE = """
file={folder}/flannel/$CNI_CONTAINERID
case $CNI_COMMAND in
    ADD) mkdir -p {folder}/flannel && : >"$file" ;;
    DEL) rm "$file" 2>/dev/null || exit 0
esac"""


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("kind", choices=RANGES)
    parser.add_argument("--index", type=int, required=True, help="place in --peers, from 1")
    parser.add_argument("--peers", type=lambda text: text.split(","), required=True)
    parser.add_argument("--subnets", type=lambda text: text.split(","), help="k3s: of each peer")
    parser.add_argument("--iptables", default="iptables")
    parser.add_argument("--sleeve", action="store_true", help="Weave Net without fastdp")
    parser.add_argument("--cni-dir", default="/run/stand-in", help="flannel's /var/lib/cni")
    parser.add_argument("--conf-dir", type=Path, default="/etc/cni/net.d")
    parser.add_argument("--bin-dir", type=Path, default="/opt/cni/bin")
    parser.add_argument("--state-dir", type=Path, default="/var/lib")
    parser.add_argument("--run-dir", type=Path, default="/run")
    parser.add_argument("--plugins", type=Path, default="/usr/lib/cni", help="has the CNI plugins")
    node = parser.parse_args()
    if not 1 <= node.index <= len(node.peers):
        parser.error(f"--index {node.index}: expected 1 to {len(node.peers)}")
    node.others = {i: peer for i, peer in enumerate(node.peers, 1) if i != node.index}
    # The first process of a container has no default action.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    for setting in ("ipv4/ip_forward", "bridge/bridge-nf-call-iptables"):
        if (path := Path("/proc/sys/net", setting)).read_text() != "1\n":
            path.write_text("1")
    if node.kind == "k3s":
        _flannel_network(node, node.subnets)
        print("ready", flush=True)
        signal.pause()
    sockets = _weave_sockets() if node.kind == "weave" else [socket.create_server(("", 8081))]
    (_weave if node.kind == "weave" else _flannel)(node)
    wire = _capture() if node.sleeve else None
    print("ready", flush=True)
    _serve(sockets, wire, list(node.others.values()))


def _serve(sockets: list[socket.socket], wire: socket.socket | None, peers: list[str]) -> None:
    """Takes connections. With a `wire`, it passes frames between that and the first socket."""
    listeners = [each for each in sockets if each.type == socket.SOCK_STREAM]
    while True:
        for each in wait([*listeners, *([wire, sockets[0]] if wire else [])]):
            with contextlib.suppress(OSError):
                if each in listeners:
                    each.accept()[0].close()
                elif each is wire:
                    frame = wire.recv(65536)
                    for peer in peers:
                        sockets[0].sendto(frame, (peer, 6783))
                else:
                    wire.send(each.recv(65536))


def _capture() -> socket.socket:
    """A socket for the frames that the bridge sends to other nodes."""
    wire = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(3))
    wire.bind(("vethwe-pcap", 0))
    # SIOCETHTOOL with ETHTOOL_STXCSUM: the kernel then completes checksums and splits segments.
    off = ctypes.create_string_buffer(struct.pack("II", 0x17, 0))
    fcntl.ioctl(wire, 0x8946, struct.pack("16sP16x", b"vethwe-bridge", ctypes.addressof(off)))
    return wire


def _weave(node: argparse.Namespace) -> None:
    # Each node takes half of what is left. The bridge has any address, and a pod the first one.
    whole = ipaddress.ip_network(RANGES["weave"])
    start = whole.broadcast_address + 1 - (whole.num_addresses >> (node.index - 1))
    own, bridge = f"{start}/{whole.prefixlen + node.index}", f"10.32.{node.index}.1"
    _device("weave", f"address {mac(node.index)} mtu 1376 type bridge")
    far_end = "vethwe-pcap" if node.sleeve else "vethwe-datapath"
    _device("vethwe-bridge", f"mtu 1376 master weave type veth peer name {far_end}")
    if node.sleeve:
        _run("ip link set vethwe-pcap up mtu 1376")
    else:
        _device("datapath", "mtu 1376 type bridge")
        _device("vxlan-6784", "mtu 1376 master weave type vxlan id 1 dstport 6784")
        for peer in node.others.values():
            _run(f"bridge fdb append 00:00:00:00:00:00 dev vxlan-6784 dst {peer}")
    _run(f"ip address replace {bridge}/12 dev weave")
    ipset("weaver-no-masq-local", own)
    ipset(_ALLOWED_SET, RANGES["weave"])
    _selector_sets(own)
    # The init container uses iptables-legacy, whichever the agent uses.
    _run("iptables-legacy -w -S")
    _rules(node, _WEAVE_RULES, port="vethwe-bridge" if node.sleeve else "vxlan-6784")
    if os.environ.get("WEAVE_PASSWORD"):
        _rules(node, _IPSEC_RULES)
    _write(node.state_dir / "weave/weave-netdata.db", "stand-in\n")
    _plugins(node, "weave-plugin-2.8.1", _ASK_ROUTER + _NAME_VETH)
    for name in ("weave-net", "weave-ipam"):
        if not (link := node.bin_dir / name).is_symlink():
            link.unlink(missing_ok=True)
            link.symlink_to("weave-plugin-2.8.1")
    block = {
        "rangeStart": str(max(start, whole[1])),
        "rangeEnd": str(start + 250),
        "gateway": bridge,
    }
    ipam = {
        "type": "host-local",
        "dataDir": "/run/stand-in",
        "ranges": [[{"subnet": RANGES["weave"], **block}]],
        "routes": [{"dst": "0.0.0.0/0", "gw": bridge}],
    }
    plugin = {"name": "weave", "type": "weave-net", "bridge": "weave", "mtu": 1376, "ipam": ipam}
    _conflist(node, "weave", "0.3.0", plugin)


def _weave_sockets() -> list[socket.socket]:
    """Fails, as Weave Net does, if another program has a port or the log group."""
    places = [("", 6781), ("", 6782), ("", 6783), ("127.0.0.1", 6784)]
    sleeve = socket.socket(type=socket.SOCK_DGRAM)
    sleeve.bind(("", 6783))
    log = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_NETFILTER)
    # NFULNL_MSG_CONFIG with NFULNL_CFG_CMD_BIND.
    _ask(log, 0x401, _attribute(1, b"\1"), resource=86)
    return [sleeve, log, *map(socket.create_server, places)]


def _flannel_network(node: argparse.Namespace, subnets: list[str]) -> None:
    own = ipaddress.ip_network(subnets[node.index - 1])
    underlay = f"local {node.peers[node.index - 1]} dev eth0" if node.kind == "k3s" else ""
    tunnel = f"type vxlan id 1 {underlay} dstport 8472 nolearning"
    _device("flannel.1", f"address {mac(node.index)} mtu 1450 {tunnel}")
    if node.kind == "k3s":
        Path("/proc/sys/net/ipv6/conf/flannel.1/accept_ra").write_text("0")
    _run(f"ip address replace {own[0]}/32 dev flannel.1")
    for i, peer in node.others.items():
        theirs = ipaddress.ip_network(subnets[i - 1])
        _run(f"bridge fdb replace {mac(i)} dev flannel.1 dst {peer}")
        _run(f"ip neighbour replace {theirs[0]} lladdr {mac(i)} dev flannel.1")
        _run(f"ip route replace {theirs} via {theirs[0]} dev flannel.1 onlink")
    _rules(node, _FLANNEL_RULES, own=str(own))
    lease = {"NETWORK": RANGES[node.kind], "SUBNET": f"{own[1]}/24", "MTU": 1450, "IPMASQ": "true"}
    lines = (f"FLANNEL_{name}={value}\n" for name, value in lease.items())
    _write(node.run_dir / "flannel/subnet.env", "".join(lines))


def _flannel(node: argparse.Namespace) -> None:
    net = f"10.244.{node.index}"
    _flannel_network(node, [f"10.244.{i}.0/24" for i, _ in enumerate(node.peers, 1)])
    _plugins(node, "flannel", _KEEP_FILE)
    ipam = {"type": "host-local", "dataDir": f"{node.cni_dir}/networks", "subnet": f"{net}.0/24"}
    # The plugin creates cni0 for the first pod.
    plugin = {"type": "flannel", "isDefaultGateway": True, "mtu": 1450, "ipam": ipam}
    _conflist(node, "cbr0", "0.3.1", plugin)


def _plugins(node: argparse.Namespace, own: str, first: str) -> None:
    first = first.format(folder=node.cni_dir, plugins=node.plugins)
    script = f"#!/bin/bash{first}\nexec {node.plugins}/bridge\n"
    node.bin_dir.mkdir(parents=True, exist_ok=True)
    for name in (own, "host-local", "portmap"):
        if not (node.bin_dir / name).exists():
            new = node.bin_dir / ".new"
            new.write_bytes(script.encode() if name == own else (node.plugins / name).read_bytes())
            new.chmod(0o755)
            new.rename(node.bin_dir / name)


def _conflist(node: argparse.Namespace, name: str, version: str, plugin: dict[str, object]) -> None:
    portmap = {"type": "portmap", "capabilities": {"portMappings": True}, "snat": True}
    plugins = [{**plugin, "hairpinMode": True}, portmap]
    text = json.dumps({"cniVersion": version, "name": name, "plugins": plugins})
    _write(node.conf_dir / f"10-{node.kind}.conflist", text)


def _rules(node: argparse.Namespace, tables: dict[str, str], **words: str) -> None:
    for table, text in tables.items():
        lines = [line.strip() for line in text.strip().splitlines()]
        if lines[0] not in _run(f"{node.iptables} -w -t {table} -S"):
            rules = "\n".join(lines).format(all=RANGES[node.kind], **words)
            _run(f"{node.iptables}-restore -w --noflush", f"*{table}\n{rules}\nCOMMIT\n")


def ipset(name: str, member: str) -> None:
    """Creates a set with one network (linux/netfilter/ipset/ip_set.h)."""
    network = ipaddress.IPv4Network(member)
    named = _attribute(1, b"\6") + _attribute(2, name.encode() + b"\0")
    kind = _attribute(3, b"hash:net\0") + _attribute(4, b"\0") + _attribute(5, b"\2")
    address = _attribute(1 | _NESTED, _attribute(1 | _BIG_ENDIAN, network.network_address.packed))
    element = _attribute(7 | _NESTED, address + _attribute(3, bytes([network.prefixlen])))
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_NETFILTER) as kernel:
        _ask(kernel, 0x602, named + kind)
        _ask(kernel, 0x609, named + element)


def _selector_sets(member: str) -> None:
    """The policy controller has sets for namespaces and selectors, and lists of such sets."""
    digests = (hashlib.sha1(bytes([number])).digest() for number in range(20))
    listing, *names = (f"weave-{base64.b85encode(each).decode()}" for each in digests)
    named = _attribute(1, b"\6") + _attribute(2, listing.encode() + b"\0")
    kind = _attribute(3, b"list:set\0") + _attribute(4, b"\0") + _attribute(5, b"\0")
    for name in names:
        ipset(name, member)
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, _NETLINK_NETFILTER) as kernel:
        _ask(kernel, 0x602, named + kind)
        for name in names[:4]:
            element = _attribute(7 | _NESTED, _attribute(18, name.encode() + b"\0"))
            _ask(kernel, 0x609, named + element)


def _attribute(kind: int, value: bytes) -> bytes:
    return struct.pack("HH", len(value) + 4, kind) + value + bytes(-len(value) % 4)


def _ask(kernel: socket.socket, kind: int, attributes: bytes, resource: int = 0) -> None:
    body = struct.pack("!BBH", socket.AF_INET, 0, resource) + attributes
    kernel.send(struct.pack("IHHII", 16 + len(body), kind, 5, 1, 0) + body)
    if code := -struct.unpack_from("i", kernel.recv(65536), 16)[0]:
        raise OSError(code, f"netfilter refuses the request {kind:#x}")


def _device(name: str, properties: str) -> None:
    if name not in dict(socket.if_nameindex()).values():
        _run(f"ip link add {name} up {properties}")


def mac(index: int) -> str:
    return f"02:00:00:00:00:{index:02x}"


def _write(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.with_name(".new").write_text(text)
    path.with_name(".new").rename(path)


def _run(command: str, stdin: str = "") -> str:
    return subprocess.check_output(shlex.split(command), input=stdin, text=True)


if __name__ == "__main__":
    main()
