"""A lab of two nodes in which all promises have their clients."""

import contextlib
import os
import resource
import shutil
import socket
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

from tests.disturbances import clients, promises, transfers
from tests.disturbances.planned_stop import PlannedStop
from tests.disturbances.programs import programs_in
from tests.disturbances.promises import HOST_PORT, N1, NAMED, NODE_PORTS, OFFERED, OUTSIDE, PROMISES
from tests.lab import chart_values
from tests.lab.domain_names import domains
from tests.lab.domain_names.domains import PORT, SERVICE
from tests.lab.egress import egress_lab
from tests.lab.encryption import encrypted_lab
from tests.lab.fast_path.test_fast_path import ON as FAST_PATH
from tests.lab.faults.scene import launch_npc, request
from tests.lab.spaces import host, inside, underlay
from tests.waiting import wait_until
from weave_lab import Lab, LabSpec
from weave_lab.groups import GroupSocket

VARIANTS = {
    "plain": {},
    "encryption": {
        "WEAVE_PASSWORD": "Xq7-table-of-disturbances-9fKw2LmZ",
        **encrypted_lab.ONLY_SLEEVE,
    },
    "fast-path": FAST_PATH,
}
_KINDS = {"TCP": socket.SOCK_STREAM, "UDP": socket.SOCK_DGRAM}
_HOST_PORTS = [
    *({"hostPort": HOST_PORT, "containerPort": PORT, "protocol": p} for p in ("tcp", "udp")),
    {"hostPort": transfers.GUEST_PORT, "containerPort": transfers.GUEST_PORT, "protocol": "tcp"},
]
_SERVICES = """
table inet services {{
  chain in {{
    type nat hook prerouting priority dstnat
    {translations}
  }}
  chain own {{ type nat hook output priority -100; {dns}; }}
  chain out {{
    type nat hook postrouting priority srcnat
    meta mark & 0x4000 != 0 meta mark set meta mark ^ 0x4000 masquerade fully-random
  }}
}}
"""
# VXLAN, also at the fallback port, and packets between pods without a tunnel.
_PLAINTEXT = """
table bridge plaintext {
  counter seen { }
  chain frames {
    type filter hook prerouting priority -10
    udp dport 6783-6784 @th,64,32 0x08000000 counter name seen
    ip saddr 10.32.0.0/12 ip daddr 10.32.0.0/12 counter name seen
    ip6 saddr fd00:32::/64 ip6 daddr fd00:32::/64 counter name seen
  }
}
"""


class Site:
    """`stack` undoes everything. Disturbances act on `node`, mostly through `programs`."""

    def __init__(self, stack, variant):
        self.variant = variant
        self._stack = stack
        self._sleeve = stack.enter_context(contextlib.ExitStack())
        self._looked_up_at = 0.0
        self._start_lab()
        self.programs = stack.enter_context(programs_in(host(self.node)))
        self.programs.give_to_networkd("eth0")
        self._add_pods()
        self.guest = stack.enter_context(contextlib.closing(transfers.Guest(self, N1)))
        self.planned_stop = stack.enter_context(contextlib.closing(PlannedStop(self)))
        self._start_resolver()
        self._start_rogue()
        self._start_traffic()
        # This proves that only the policies stop these clients.
        wait_until(lambda: not self._without_success(), 30, state=self._without_success)
        for name in sorted(promises.POLICIES.keys() - {"rogue"}):
            self._put_policy(name)
        self.names.allow("names", ["*.example.org"], protocols=("tcp", "udp"))

    def status(self):
        """That of n1, and what n2 says about it as the gateway of its pods."""
        with ThreadPoolExecutor(1) as beside:
            asking = beside.submit(self.lab.node("n2").exec, ["weave", "status"])
            of_n1 = self.names.weave("status")
        of_n2 = asking.result().stdout.splitlines(keepends=True)
        return of_n1 + "".join(each for each in of_n2 if "gateway" in each)

    def assert_variant(self):
        """Packets really take the path that the variant is there for."""
        if self.variant == "fast-path":
            wait_until(lambda: egress_lab.status(self.node).fast_path.sent, state=self.status)
        if self.variant == "encryption":
            assert "pod packets encrypted" in self.status()

    def save_logs(self, folder, error):
        for node in self.lab.nodes():
            shutil.copytree(node.layout.log_dir, folder / node.name, dirs_exist_ok=True)
            script = "nft list ruleset; ip a; ip rule; ip route show table all; ip n; conntrack -L"
            (folder / node.name / "kernel").write_text(node.exec(["sh", "-c", script]).stdout)
        (folder / "error").write_text(f"{error}\n")
        print(f"The logs are in {folder}.")

    def start_sleeve(self):
        self._sleeve.enter_context(encrypted_lab.sleeve(self.node))

    def kill_sleeve(self):
        self._sleeve.close()

    def sync_services(self):
        """As kube-proxy: restores its table, and ends the UDP flows that have missed it."""
        space = host(self.node)
        if space.succeeds("nft", "list", "chain", "inet", "services", "in"):
            return
        rules = [f"ip daddr {SERVICE} dnat ip to {self.pods['web-2'].address}"]
        for port, name in NODE_PORTS.items():
            four, six = self.pods[name].addresses
            match = f"meta l4proto {{ tcp, udp }} th dport {port} meta mark set meta mark | 0x4000"
            rules += (f"ip daddr {N1[0]} {match} dnat ip to {four}:{PORT}",)
            rules += (f"ip6 daddr {N1[1]} {match} dnat ip6 to [{six}]:{PORT}",)
        space.run("nft", _SERVICES.format(translations="\n".join(rules), dns=rules[0]))
        for port in NODE_PORTS:
            for address in N1:
                flows = f"-p udp --dport {port} --reply-src {address}"
                space.succeeds("conntrack", "-D", *flows.split())

    def look_up_if_due(self):
        """As a client that keeps addresses: asks again only after a failure."""
        failed_at = max(c.wrong_at for c in self.traffic.clients if c.way.target[0] in NAMED)
        if failed_at > self._looked_up_at:
            self._looked_up_at = time.monotonic()
            with domains.open_socket(self.pods["names-1"], SERVICE, socket.SOCK_DGRAM) as made:
                for query in self._queries:
                    made.sendto(query, (SERVICE, 53))

    def _start_lab(self):
        variables = {
            "EXPECT_NPC": "true",
            "WEAVE_POD_SOURCE": "mesh",
            **chart_values.VARIABLES,
            "WEAVE_PLUGIN_DIR": "/usr/lib/cni",
            **VARIANTS[self.variant],
        }
        spec = LabSpec(f"t-table-{os.getpid()}", 2, egress_lab.RANGES, variables, host="kubernetes")
        self.lab = lab = self._stack.enter_context(Lab.create(spec))
        self.node, other = lab.nodes()
        self.wire = underlay(lab)
        if self.variant == "encryption":
            self.wire.run("nft", _PLAINTEXT)
            self._stack.enter_context(encrypted_lab.sleeve(other))
            self.start_sleeve()
        chart_values.put(lab, egress=promises.EGRESS)
        launch_npc(lab)
        lab.start()
        for node, addresses in ((self.node, egress_lab.FIRST), (other, egress_lab.SECOND)):
            egress_lab.hold(node, addresses)
            # The clients leave hundreds of entries each second.
            for name in ("udp_timeout", "tcp_timeout_close"):
                host(node).set_sysctl(f"net/netfilter/nf_conntrack_{name}", "3")
        self.names = domains.Site(lab, self._stack.enter_context(domains.Servers().running()))

    def _add_pods(self):
        """Also saves the rules of a time with fewer policies, and another pod at the hostPort."""
        ends = {end for each in PROMISES.values() for end in (each.source, each.target)}
        names = {end for end in ends if isinstance(end, str)} - {OUTSIDE} | {"rogue-1"}
        self._put_policy("rogue")
        self.pods = {name: self._add_pod(name) for name in sorted(names)}
        self.sync_services()
        former = self._add_pod("former-1", _HOST_PORTS)
        self.programs.run(
            "(echo flush ruleset; nft list ruleset) >/etc/older.nft;"
            "iptables-save >/etc/older.v4; ip6tables-save >/etc/older.v6"
        )
        self.names.delete_pod(former)
        self.pods["port-1"] = self._add_pod("port-1", _HOST_PORTS)
        assert not set(former.addresses) & set(self.pods["port-1"].addresses)

    def _add_pod(self, name, ports=()):
        app, number = name.split("-")
        return self.names.cluster.add_pod(f"n{number}", name, app, ports)

    def _put_policy(self, name):
        spec = promises.POLICIES[name] | {"policyTypes": ["Ingress", "Egress"]}
        self.names.cluster.put_policy(name, spec)

    def _start_resolver(self):
        pod = self.pods["web-2"]
        self.names.servers.resolve_at(inside(pod), pod.address)
        metadata = {"namespace": "kube-system", "name": "kube-dns"}
        service = {"metadata": metadata, "spec": {"clusterIPs": [SERVICE]}}
        request(self.node, "POST", "/api/v1/namespaces/kube-system/services", service)
        self._queries = [
            self.names.name(version=version, addresses=[address], ttl_s=5)[0]
            for version, address in zip((4, 6), NAMED, strict=True)
        ]

    def _start_rogue(self):
        space, (four, six) = inside(self.pods["rogue-1"]), OFFERED
        for address in (f"{four}1/24", f"{six}:1/64 nodad", "fe80::bad/64 nodad"):
            space.run("ip", "address", "add", *address.split(), "dev", "eth0")
        command = (
            "dnsmasq --keep-in-foreground --conf-file=/dev/null --pid-file= --leasefile-ro"
            " --log-facility=/dev/null --port=0 --no-ping --enable-ra --ra-param=eth0,4"
            f" --dhcp-range={four}10,{four}99 --dhcp-range={six}:10,{six}:99,slaac"
            f" --dhcp-option=121,198.51.100.0/24,{four}1"
        )
        self.rogue = self._stack.enter_context(subprocess.Popen(space.command(*command.split())))
        self._stack.callback(self.rogue.kill)

    def _start_traffic(self):
        _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
        self.traffic = traffic = clients.Traffic()
        self._stack.callback(traffic.close_all)
        for network in domains.OUTSIDE.values():
            self.wire.run("ip", "route", "add", "local", str(network), "dev", "lo")
        for address in (*egress_lab.SERVER, *NAMED):
            self.wire.add_loopback_address(address)
        traffic.serve(self.wire, (*egress_lab.SERVER, *NAMED))
        for pod in self.pods.values():
            traffic.serve(inside(pod), pod.addresses)
        for number, (name, promise) in enumerate(PROMISES.items(), 1):
            targets = self._targets(promise, number)
            for version, target, seen_as in zip((4, 6), targets, promise.seen_as, strict=True):
                self._add_clients(f"{name}, IPv{version}", promise, target, seen_as)
        self._stack.enter_context(traffic.running())

    def _targets(self, promise, number):
        pod = self.pods.get(promise.target)
        if not promise.by_group:
            return pod.addresses if pod else promise.target
        groups = f"239.1.1.{number}", f"ff15::{number}"
        for group in groups:
            member = GroupSocket(pod, group, PORT)
            member.subscribe()
            self.traffic.serve_datagrams(member)
        return groups

    def _add_clients(self, name, promise, target, seen_as):
        space = self.wire if promise.source == OUTSIDE else inside(self.pods[promise.source])
        is_translated = promise.target not in self.pods
        for kind in ["UDP"] if promise.by_group else _KINDS:
            way = clients.Way(space, (target, promise.port), _KINDS[kind], seen_as, is_translated)
            new, held = ((self.traffic, f"{name} {age} {kind}", way) for age in ("new", "held"))
            if promise.is_forbidden:
                clients.ForbiddenOpener(*new, clients.ForbiddenHolder(*held))
            else:
                clients.Opener(*new)
                clients.Holder(*held)

    def _without_success(self):
        return [each.name for each in self.traffic.clients if each.is_forbidden and not each.fault]
