"""Stands in for the agent of Calico 3.32 or its half of Canal. Run it inside a node.

It builds Calico's devices, routes, rules, ipsets and files, prints `ready`, and stays. Like Felix,
it takes the bits of its packet marks from FELIX_IPTABLESMARKMASK, and clears them on every packet.
It needs only the standard library, bash, iproute2, iptables, ipset, host-local and portmap.

Unlike Calico it asks no API server. So it enforces no policy, has no chains for single pods,
detects no address, and takes addresses from host-local. For IPIP it writes the routes of BIRD.
"""

import argparse
import base64
import hashlib
import json
import os
import shlex
import signal
import subprocess
import sys
from pathlib import Path

# Canal has the range of RKE2. The kind `k3s` of stand_in.py is its flannel.
RANGES = {"calico": "192.168.0.0/16", "canal": "10.42.0.0/16"}
_CLEAR = "-j MARK --set-xmark 0/{all}"
_ACCEPTED = "-m mark --mark {accept}/{accept}"
_RULES = {
    "raw": f"""
        -I PREROUTING -j cali-PREROUTING
        -I OUTPUT -j cali-OUTPUT
        -A cali-OUTPUT {_CLEAR}
        -A cali-PREROUTING {_CLEAR}
        -A cali-PREROUTING -i cali+ -m rpfilter --validmark --invert -j DROP""",
    "mangle": f"""
        -I POSTROUTING -j cali-POSTROUTING
        -A cali-POSTROUTING {_ACCEPTED} -j RETURN
        -A cali-POSTROUTING {_CLEAR}""",
    "filter": f"""
        -I INPUT -j cali-INPUT
        -I OUTPUT -j cali-OUTPUT
        -I FORWARD -j cali-FORWARD
        -A FORWARD {_ACCEPTED} -j ACCEPT
        -A FORWARD -j MARK --set-xmark {{accept}}/{{accept}}
        -A cali-FORWARD -j MARK --set-xmark 0/{{scratch}}
        -A cali-FORWARD -i cali+ -j cali-from-wl-dispatch
        -A cali-FORWARD -o cali+ -j cali-to-wl-dispatch
        -A cali-from-wl-dispatch -m conntrack --ctstate INVALID -j DROP
        -A cali-from-wl-dispatch -j MARK --set-xmark {{accept}}/{{accept}}
        -A cali-to-wl-dispatch -m conntrack --ctstate INVALID -j DROP
        -A cali-to-wl-dispatch -j MARK --set-xmark {{accept}}/{{accept}}
        -A cali-INPUT {{tunnel}} -m set --match-set cali40{{hosts}} src -j ACCEPT
        -A cali-INPUT {{tunnel}} -j DROP
        -A cali-INPUT -i cali+ -j ACCEPT
        -A cali-INPUT {_CLEAR}
        -A cali-OUTPUT {_CLEAR}""",
    "nat": """
        -A POSTROUTING -j cali-POSTROUTING
        -A cali-POSTROUTING -j cali-nat-outgoing
        -A cali-POSTROUTING -o {device} -m addrtype ! --src-type LOCAL --limit-iface-out \
            -m addrtype --src-type LOCAL -j MASQUERADE --random-fully
        -A cali-nat-outgoing -m set --match-set cali40masq-ipam-pools src \
            -m set ! --match-set cali40network-ip-pools dst -j MASQUERADE --random-fully""",
}
# A pod has a link of its own, and a gateway for which the host answers.
_PLUGIN = r"""#!/bin/bash
PATH=/usr/sbin:/usr/bin
ipam=$0-ipam link=cali$(sha1sum <<<"$CNI_CONTAINERID" | cut -c-11)
case $CNI_COMMAND in
    ADD) ;;
    DEL) ip link delete "$link" 2>/dev/null; exec "$ipam" ;;
    CHECK) exit ;;
    *) exec "$ipam"
esac
result=$("$ipam") || { echo "$result"; exit 1; }
set -e
[[ $result =~ \"address\":\ *\"([0-9.]+) ]]
address=${BASH_REMATCH[1]}
nsenter --net="$CNI_NETNS" ip -batch - <<EOF
link add $CNI_IFNAME mtu MTU up type veth peer name $link mtu MTU netns $$
address add $address/32 dev $CNI_IFNAME
route add 169.254.1.1 dev $CNI_IFNAME
route add default via 169.254.1.1
EOF
sysctl -qw net.ipv4.conf.$link.{proxy_arp,route_localnet}=1 net.ipv4.neigh.$link.proxy_delay=0
ip link set "$link" address ee:ee:ee:ee:ee:ee up
ip route add "$address" dev "$link" metric 1024
cat <<EOF
{"cniVersion": "0.3.1", "ips": [{"version": "4", "address": "$address/32", "interface": 1}],
 "interfaces": [{"name": "$link"}, {"name": "$CNI_IFNAME", "sandbox": "$CNI_NETNS"}]}
EOF
"""


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("kind", choices=RANGES)
    parser.add_argument("--index", type=int, required=True, help="place in --peers, from 1")
    parser.add_argument("--peers", type=lambda text: text.split(","), required=True)
    parser.add_argument("--mode", choices=("Always", "CrossSubnet", "IPIP"), default="Always")
    parser.add_argument("--iptables", default="iptables")
    parser.add_argument("--cni-dir", default="/run/stand-in", help="Canal's /var/lib/cni")
    parser.add_argument("--conf-dir", type=Path, default="/etc/cni/net.d")
    parser.add_argument("--bin-dir", type=Path, default="/opt/cni/bin")
    parser.add_argument("--plugins", type=Path, default="/usr/lib/cni", help="has the CNI plugins")
    node, _ = parser.parse_known_args()
    node.device = "tunl0" if node.mode == "IPIP" else "vxlan.calico"
    # The first process of a container has no default action.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    _run("sysctl -qw net.ipv4.ip_forward=1")
    if node.kind == "calico":
        _tunnel(node)
    _rules(node)
    _files(node)
    print("ready", flush=True)
    signal.pause()


def _tunnel(node):
    own, here = f"192.168.{node.index}", node.peers[node.index - 1]
    protocol = "bird" if node.mode == "IPIP" else "80"
    if node.mode != "IPIP" and node.device not in _run("ip -brief link"):
        vxlan = f"vxlan id 4096 local {here} dev eth0 dstport 4789 nolearning"
        _run(f"ip link add {node.device} address {_mac(node.index)} mtu 1450 type {vxlan}")
    _run(f"ip link set {node.device} up")
    _run(f"ip address replace {own}.0/32 dev {node.device}")
    _run(f"ip route replace blackhole {own}.0/26 proto {protocol}")
    for index, peer in enumerate(node.peers, 1):
        end = f"192.168.{index}.0"
        if index == node.index:
            continue
        if node.mode == "Always":
            _run(f"bridge fdb replace {_mac(index)} dev {node.device} dst {peer}")
            _run(f"ip neighbour replace {end} lladdr {_mac(index)} dev {node.device}")
            _run(f"ip route replace {end}/26 via {end} dev {node.device} onlink mtu 1450")
        else:
            device = node.device if node.mode == "IPIP" else "eth0"
            _run(f"ip route replace {end}/26 via {peer} dev {device} proto {protocol} onlink")


def _rules(node):
    pools = [RANGES[node.kind]] if node.kind == "calico" else []
    hosts = "all-hosts-net" if node.mode == "IPIP" else "all-vxlan-net"
    sets = {hosts: node.peers, "masq-ipam-pools": pools, "network-ip-pools": pools}
    for name, members in sets.items():
        lines = [f"create cali40{name} hash:net", *(f"add cali40{name} {m}" for m in members)]
        _run("ipset -exist restore", "\n".join(lines))
    mask = int(os.environ.get("FELIX_IPTABLESMARKMASK", "0xffff0000"), 0)
    accept, passed, _, *others = [1 << bit for bit in range(32) if mask >> bit & 1][:5]
    scratch = passed + sum(others)
    tunnel = "-p 4" if node.mode == "IPIP" else "-p udp --dport 4789"
    words = {"accept": accept, "scratch": scratch, "all": accept + scratch}
    words |= {"tunnel": tunnel, "hosts": hosts, "device": node.device}
    for table, text in _RULES.items():
        lines = [_signed(each.format(**words)) for each in text.split("\n")[1:]]
        chains = {f":{each.split()[1]} - [0:0]" for each in lines if each.startswith("-A cali-")}
        listed = _run(f"{node.iptables} -w -t {table} -S").splitlines()
        former = [f"-D{e[2:]}" for e in listed if '"cali:' in e and not e.startswith("-A cali-")]
        script = "\n".join([f"*{table}", *chains, *former, *lines, "COMMIT\n"])
        _run(f"{node.iptables}-restore -w --noflush", script)


def _signed(rule):
    verb, chain, rest = rule.split(maxsplit=2)
    digest = base64.urlsafe_b64encode(hashlib.sha224(rule.encode()).digest())[:16].decode()
    return f'{verb} {chain} -m comment --comment "cali:{digest}" {rest}'


def _files(node):
    programs = {"calico-ipam": "host-local", "portmap": "portmap"}
    contents = {name: (node.plugins / source).read_bytes() for name, source in programs.items()}
    is_canal = node.kind == "canal"
    # With Canal's manifest, Felix does not know of flannel's tunnel.
    plugin = _PLUGIN.replace("MTU", "1500" if is_canal else "1450")
    for name, content in {"calico": plugin.encode(), **contents}.items():
        if not (node.bin_dir / name).exists():
            _write(node.bin_dir / name, content, 0o755)
    ipam = {
        "type": "calico-ipam",
        "subnet": f"10.42.{node.index}.0/24" if is_canal else f"192.168.{node.index}.0/26",
        # Calico's own allocations are in the API server.
        "dataDir": f"{node.cni_dir}/networks" if is_canal else "/run/allocations",
    }
    portmap = {"type": "portmap", "capabilities": {"portMappings": True}, "snat": True}
    plugins = [{"type": "calico", "ipam": ipam}, portmap]
    conflist = {"cniVersion": "0.3.1", "name": "k8s-pod-network", "plugins": plugins}
    _write(node.conf_dir / "calico-kubeconfig", b"stand-in\n", 0o600)
    _write(node.conf_dir / f"10-{node.kind}.conflist", json.dumps(conflist).encode(), 0o644)


def _mac(index):
    return f"66:00:00:00:00:{index:02x}"


def _write(path, content, mode):
    path.parent.mkdir(parents=True, exist_ok=True)
    new = path.with_name(".new")
    new.write_bytes(content)
    new.chmod(mode)
    new.rename(path)


def _run(command, stdin=""):
    return subprocess.check_output(shlex.split(command), input=stdin, text=True)


if __name__ == "__main__":
    main()
