"""A lab with one kind of host and one pod network, and the view that a workload has of it."""

import itertools
import os
from dataclasses import replace

from tests.kernel.namespaces import netns
from tests.lab.spaces import host, inside, underlay
from tests.workloads import hosts
from tests.workloads.ends import PATIENCE_S, End
from weave_lab import Lab

_SERVICE = {4: "10.96.0.10", 6: "fd00:96::10"}


class Site:
    """`stack` undoes everything."""

    def __init__(self, stack, folder, prepare_hosts, network):
        self.network, self.uplink = network, "eth0"
        self.lab = stack.enter_context(Lab.create(network.spec(f"t-work-{os.getpid()}")))
        self.nodes = [End(host(node), stack, folder) for node in self.lab.nodes()]
        self.router = End(underlay(self.lab), stack, folder)
        self.outside = End(stack.enter_context(netns("outside")), stack, folder)
        self._numbers = itertools.count()
        hosts.connect_outside(self.router, self.outside)
        prepare_hosts(self)
        for n, node in enumerate(self.nodes, 1):
            node.ip(f"address add 10.98.0.{n}/22 dev {self.uplink}")
        network.start(self)
        self.pods = pod, *others = [self.add_pod(node) for node in ("n1", "n1", "n2")]
        for address in (*hosts.OUTSIDE.values(), *(a for each in others for a in each.addresses)):
            End(inside(pod), stack, folder).run(f"ping -n -c1 -i0.2 -w{PATIENCE_S} {address}")
        network.wait_until_in_use(pod, others[-1])

    def add_pod(self, node):
        pod = self.network.add_pod(self.lab, node, f"pod-{next(self._numbers)}")
        inside(pod).run("ip", "link", "set", "lo", "up")
        return pod


class Scene:
    """The machines of a site with their addresses of one IP version. `stack` undoes a workload.

    `pod` and `near` are pods on `node`, and `far` is one on `other_node`. A workload that changes
    the network of a pod takes `new_pod()`.
    """

    def __init__(self, site, version, stack, folder):
        self.site, self.version, self.stack, self.folder = site, version, stack, folder
        self.pod, self.near, self.far = map(self._end_of, site.pods)
        self.node, self.other_node = (
            self._own(end, self.pick(node.address, node.layout.address6))
            for end, node in zip(site.nodes, site.lab.nodes(), strict=True)
        )
        self.lan = self._own(site.router, hosts.ROUTER[version])
        self.outside = self._own(site.outside, hosts.OUTSIDE[version])

    def pick(self, of_ipv4, of_ipv6):
        return of_ipv4 if self.version == 4 else of_ipv6

    def new_pod(self):
        pod = self.site.add_pod("n1")
        self.stack.callback(pod.node.delete_pod, pod.name)
        return self._end_of(pod)

    def service(self, pod):
        """Leads a cluster IP to the pod as kube-proxy does, and returns the pod under that IP."""
        ip = self.pick("ip", "ip6")
        hairpin = f"{ip} saddr {pod.address} {ip} daddr {pod.address}"
        self._translate(f"{ip} daddr {_SERVICE[self.version]}", pod, hairpin)
        return pod.at(_SERVICE[self.version])

    def node_port(self, pod, port, *, is_local):
        """Leads a port of `node` to the pod. `is_local`: the pod sees the client's address."""
        match = f"meta l4proto {{ tcp, udp }} th dport {port}"
        self._translate(f"fib daddr type local {match}", pod, None if is_local else match)
        return pod.at(self.node.address)

    def _translate(self, match, pod, masqueraded):
        ip = self.pick("ip", "ip6")
        back = f"ct status dnat {masqueraded} masquerade fully-random" if masqueraded else ""
        self.node.table(
            f"{ip} services",
            f"""
            chain in {{ type nat hook prerouting priority dstnat; {match} dnat to {pod.address}; }}
            chain out {{ type nat hook postrouting priority srcnat; {back}
            }}""",
        )
        self.stack.callback(self.forget, pod)

    def forget(self, pod):
        """Removes the conntrack entries of a pod, as their timeout does."""
        for node in (self.node, self.other_node):
            for side in ("--orig-src", "--reply-src"):
                node.space.succeeds("conntrack", "--delete", side, pod.address)

    def _end_of(self, pod):
        return End(inside(pod), self.stack, self.folder, self.pick(*pod.addresses))

    def _own(self, end, address):
        return replace(end, stack=self.stack, folder=self.folder, address=address)
