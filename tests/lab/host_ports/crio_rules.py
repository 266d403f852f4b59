"""A stand-in for CRI-O 1.34: the commands that give a node its rules for host ports.

A port is a mapping of CNI. The rules for a pod that calls its own port are left out.
"""

import base64
import hashlib


def with_nftables(sandbox, address, ports):
    ip, kind = ("ip6", "ipv6_addr") if ":" in address else ("ip", "ipv4_addr")
    port, target = "inet_proto . inet_service", f"{kind} . inet_service"
    lookup = "meta l4proto . th dport map"
    entry = "priority -100; fib daddr type local goto hostports"
    text = f"""table {ip} crio-hostports {{
        map hostports {{ type {port} : {target}; }}
        map hostipports {{ type {kind} . {port} : {target}; }}
        chain hostports {{
            dnat {ip} addr . port to {ip} daddr . {lookup} @hostipports
            dnat {ip} addr . port to {lookup} @hostports
        }}
        chain prerouting {{ type nat hook prerouting {entry}; }}
        chain output {{ type nat hook output {entry}; }}
    }}"""
    for each in _of_family(address, ports):
        name, host = (
            ("hostipports", f"{each['hostIP']} .") if "hostIP" in each else ("hostports", "")
        )
        key = f'{host} {each["protocol"]} . {each["hostPort"]} comment "{_hash(sandbox)}"'
        value = f"{address} . {each['containerPort']}"
        text += f"\nadd element {ip} crio-hostports {name} {{ {key} : {value} }}"
    return f"nft '{text}'"


def with_iptables(sandbox, address, ports):
    tool, target = ("ip6tables", f"[{address}]") if ":" in address else ("iptables", address)
    portal = "-m addrtype --dst-type LOCAL -j KUBE-HOSTPORTS"
    lines = [f"-A {hook} {portal}" for hook in ("PREROUTING", "OUTPUT")]
    for each in _of_family(address, ports):
        protocol, port, host = each["protocol"], each["hostPort"], each.get("hostIP", "")
        chain = "KUBE-HP-" + _hash(f"{sandbox}{port}{protocol.upper()}{host}")
        match = f'-m comment --comment "web hostport {port}" -m {protocol} -p {protocol}'
        dnat = f"-j DNAT --to-destination={target}:{each['containerPort']}"
        lines += [
            f"-N {chain}",
            f"-I KUBE-HOSTPORTS {match} --dport {port} -j {chain}",
            f"-A {chain} {match} {host and f'-d {host}'} {dnat}",
        ]
    text = "\n".join(["*nat", *lines, "COMMIT"])
    return f"{tool} -t nat -N KUBE-HOSTPORTS || true; echo '{text}' | {tool}-restore --noflush"


def _of_family(address, ports):
    return [each for each in ports if (":" in each.get("hostIP", address)) == (":" in address)]


def _hash(text):
    return base64.b32encode(hashlib.sha256(text.encode()).digest())[:16].decode()
