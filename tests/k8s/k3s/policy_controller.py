"""Stands in for the policy controller inside k3s, which is kube-router's. Run it inside a node.

    python3 policy_controller.py KUBECONFIG NODE

It enforces NetworkPolicies with the chains, ipsets and marks of kube-router, and leaves them when
it ends. It knows only IPv4, `matchLabels`, port numbers, and an `ipBlock` without `except`.
"""

from __future__ import annotations

import base64
import hashlib
import json
import re
import ssl
import subprocess
import sys
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

Object = dict[str, Any]

_HOOKS = ("INPUT", "FORWARD", "OUTPUT")
_ALLOWED, _PASSED = "0x10000/0x10000", "0x20000/0x20000"
_DEFAULT, _COMMON = "KUBE-NWPLCY-DEFAULT", "KUBE-NWPLCY-COMMON"
_LOG = "-m limit --limit 10/min --limit-burst 10 -j NFLOG --nflog-group 100"
# For each type of policy: the key of its peers, the side of its own pods, and that of the peers.
_SIDES = {"Ingress": ("from", "dst", "src"), "Egress": ("to", "src", "dst")}
_LISTS = ("api/v1/pods", "api/v1/namespaces", "apis/networking.k8s.io/v1/networkpolicies")


class Rules:
    """The chains and ipsets that one node needs."""

    def __init__(
        self, node: str, pods: list[Object], namespaces: list[Object], policies: list[Object]
    ) -> None:
        self._pods = list(filter(_has_own_address, pods))
        self._namespaces = {each["metadata"]["name"]: each for each in namespaces}
        self.sets: dict[str, tuple[str, list[str]]] = {}
        self.chains: dict[str, list[str]] = {f"KUBE-ROUTER-{hook}": [] for hook in _HOOKS}
        self.chains["KUBE-ROUTER-INPUT"] += [
            "-d 10.43.0.0/16 -j RETURN",
            *(
                f"-p {protocol} -m addrtype --dst-type LOCAL "
                "-m multiport --dports 30000:32767 -j RETURN"
                for protocol in ("tcp", "udp")
            ),
        ]
        self.chains[_DEFAULT] = [f"-j MARK --set-xmark {_ALLOWED}"]
        self.chains[_COMMON] = [
            "-m conntrack --ctstate INVALID -j DROP",
            "-m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT",
            *(f"-p icmp --icmp-type {kind} -j ACCEPT" for kind in (8, 3, 11)),
        ]
        for policy in policies:
            self.chains[_name("NWPLCY", policy)] = list(self._of_policy(policy))
        for pod in self._pods:
            if pod["spec"]["nodeName"] == node:
                self._add_pod(pod, policies)
        for hook in _HOOKS:
            self.chains[f"KUBE-ROUTER-{hook}"].append(f"-m mark --mark {_PASSED} -j ACCEPT")

    def _add_pod(self, pod: Object, policies: list[Object]) -> None:
        chain, address = _name("POD-FW", pod), pod["status"]["podIP"]
        rules = [f"-j {_COMMON}", f"-d {address} -m addrtype --src-type LOCAL -j ACCEPT"]
        own = [each for each in policies if address in self._selected(each, each["spec"])]
        # As in kube-router, an ingress rule of such a policy can also let a packet leave the pod.
        both = [each for each in own if len(each["spec"]["policyTypes"]) == 2]
        rules += [f"-j {_name('NWPLCY', each)}" for each in both]
        for kind, side in (("Egress", "-s"), ("Ingress", "-d")):
            found = [each for each in own if kind in each["spec"]["policyTypes"]]
            alone = [_name("NWPLCY", each) for each in found if each not in both]
            rules += [
                f"{side} {address} -j {target}" for target in (alone if found else [_DEFAULT])
            ]
            for hook in _HOOKS if side == "-s" else _HOOKS[1:]:
                self.chains[f"KUBE-ROUTER-{hook}"].append(f"{side} {address} -j {chain}")
            bridged = f"{side} {address} -m physdev --physdev-is-bridged -j {chain}"
            self.chains["KUBE-ROUTER-FORWARD"].append(bridged)
        self.chains[chain] = [
            *rules,
            f"-m mark ! --mark {_ALLOWED} {_LOG}",
            f"-m mark ! --mark {_ALLOWED} -j REJECT",
            "-j MARK --set-xmark 0x0/0x10000",
            f"-j MARK --set-xmark {_PASSED}",
        ]

    def _of_policy(self, policy: Object) -> Iterator[str]:
        for kind in policy["spec"]["policyTypes"]:
            key, own_side, peer_side = _SIDES[kind]
            own = self._match(own_side, policy, kind, self._selected(policy, policy["spec"]))
            for number, rule in enumerate(policy["spec"].get(kind.lower(), ())):
                peers = ""
                if rule.get(key):
                    members = [each for peer in rule[key] for each in self._selected(policy, peer)]
                    peers = self._match(peer_side, policy, f"{kind}{number}", members)
                for port in rule.get("ports") or [{}]:
                    match = f"{peers} {own}"
                    match += f" -p {port['protocol']}" if port else ""
                    match += f" --dport {port['port']}" if "port" in port else ""
                    yield f"{match} -j MARK --set-xmark {_ALLOWED}"
                    yield f"{match} -m mark --mark {_ALLOWED} -j RETURN"

    def _match(self, side: str, policy: Object, part: str, members: list[str]) -> str:
        kind = "hash:net" if any("/" in each for each in members) else "hash:ip"
        name = _name(side.upper(), policy, part + kind)
        self.sets[name] = kind, members
        return f"-m set --match-set {name} {side}"

    def _selected(self, policy: Object, peer: Object) -> list[str]:
        if "ipBlock" in peer:
            cidr = peer["ipBlock"]["cidr"]
            return ["0.0.0.0/1", "128.0.0.0/1"] if cidr == "0.0.0.0/0" else [cidr]
        spaces = [policy["metadata"]["namespace"]]
        if (selector := peer.get("namespaceSelector")) is not None:
            spaces = [name for name, each in self._namespaces.items() if _fits(each, selector)]
        return [
            pod["status"]["podIP"]
            for pod in self._pods
            if pod["metadata"]["namespace"] in spaces and _fits(pod, peer.get("podSelector", {}))
        ]


def apply(rules: Rules) -> None:
    """Replaces the chains in one step, and puts the jumps to them first."""
    for name, (kind, members) in rules.sets.items():
        lines = [f"create {each} {kind} timeout 0" for each in (name, "TMP-POLICY")]
        lines += [f"add TMP-POLICY {member}" for member in members]
        lines += [f"swap TMP-POLICY {name}", "destroy TMP-POLICY"]
        _run("ipset", "restore", "-exist", lines=lines)
    present = _run("iptables", "-w", "-S")
    stale = set(re.findall(r"-N (KUBE-(?:POD-FW|NWPLCY)-\w+)", present)) - rules.chains.keys()
    lines = [f":{chain} - [0:0]" for chain in (*rules.chains, *stale)]
    lines += [f"-A {chain} {rule}" for chain, body in rules.chains.items() for rule in body]
    for hook in _HOOKS:
        comment = f"kube-router netpol - {_digest(hook)}"
        jump = f'{hook} -m comment --comment "{comment}" -j KUBE-ROUTER-{hook}'
        lines += [f"-D {jump}"] * (comment in present) + [f"-I {jump}"]
    lines += [f"-X {chain}" for chain in stale]
    _run("iptables-restore", "-w", "--noflush", lines=["*filter", *lines, "COMMIT"])
    for name in _run("ipset", "list", "-name").split():
        if name.startswith(("KUBE-SRC-", "KUBE-DST-")) and name not in rules.sets:
            _run("ipset", "destroy", name)


def main() -> None:
    """Follows the API server until it is killed."""
    access = json.loads(Path(sys.argv[1]).read_text())
    cluster, token = access["clusters"][0]["cluster"], access["users"][0]["user"]["token"]
    context = ssl.create_default_context(cafile=cluster["certificate-authority"])
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT

    def listed(path: str) -> list[Object]:
        url = f"{cluster['server']}/{path}?resourceVersion=0"
        request = urllib.request.Request(url, headers={"Authorization": f"Bearer {token}"})
        with urllib.request.urlopen(request, timeout=30, context=context) as answer:
            return list(json.load(answer)["items"])

    applied = None
    while True:
        try:
            rules = Rules(sys.argv[2], *map(listed, _LISTS))
            if applied != (rules.sets, rules.chains):
                apply(rules)
                applied = rules.sets, rules.chains
        except (OSError, subprocess.CalledProcessError) as error:
            print(error, flush=True)
        time.sleep(0.5)


def _has_own_address(pod: Object) -> bool:
    has_ended = pod["status"].get("phase") in ("Succeeded", "Failed")
    return "podIP" in pod["status"] and not has_ended and not pod["spec"].get("hostNetwork")


def _fits(item: Object, selector: Object) -> bool:
    labels = item["metadata"].get("labels", {})
    return all(labels.get(key) == value for key, value in selector.get("matchLabels", {}).items())


def _name(kind: str, item: Object, part: str = "") -> str:
    return f"KUBE-{kind}-{_digest(item['metadata']['uid'] + part)}"


def _digest(text: str) -> str:
    return base64.b32encode(hashlib.sha256(text.encode()).digest()).decode()[:16]


def _run(*argv: str, lines: list[str] | None = None) -> str:
    return subprocess.check_output(argv, input="\n".join([*(lines or ()), ""]), text=True)


if __name__ == "__main__":
    main()
