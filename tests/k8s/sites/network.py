"""The Internet, the firewall of a hoster, and the routers of two homes."""

import contextlib
import signal
import subprocess
import tempfile
from dataclasses import dataclass

from tests.k8s import enclosure
from tests.k8s.cluster import BRIDGE, KubeNode, configure, plug_in, run
from tests.lab.sites.sites import GATEWAY

INTERNET = "203.0.113"
# The gateway of all public addresses. It forwards nothing.
PROVIDER = f"{INTERNET}.254"
# Only the ports that docs/sites.md calls necessary are open.
_HOSTER = f"""
table bridge hoster {{
  set open {{ type inet_service; flags interval; elements = {{ 6443, 6783 }} }}
  chain forward {{
    type filter hook forward priority filter
    ip daddr {INTERNET}.1 tcp flags & (syn | ack) == syn tcp dport != @open drop
    ip daddr {INTERNET}.1 udp dport != 6785-6786 drop
  }}
}}
"""
_WIREGUARD = "udp portrange 6785-6786"
# The API server and the mesh have TLS. No machine gets an answer from its name server.
_NOT_FOR_THE_TUNNEL = f"tcp port 6443 or tcp port 6783 or (host {PROVIDER} and (port 53 or icmp))"
# With these, the agents look for better ways. None carries data of a pod or a node.
_PROBES = (
    f"dst net {INTERNET} and (icmp[icmptype] = icmp-echo or icmp[icmptype] = icmp-echoreply)",
    "tcp dst port 10250 and tcp[tcpflags] = tcp-syn",
    # A knock, and the first message of a handshake of WireGuard.
    "udp dst port 6783 and (udp[4:2] = 8 + 15 or (udp[4:2] = 8 + 148 and udp[8] = 1))",
)


@dataclass(frozen=True)
class SiteNode(KubeNode):
    """The first machine is at the hoster. Each other one has a router and a LAN of its own."""

    @property
    def is_at_home(self):
        return self.number > 1

    @property
    def address(self):
        return f"192.168.{self.number}.{self.number}" if self.is_at_home else self.public

    @property
    def public(self):
        return f"{INTERNET}.{self.number}"

    @property
    def gateway(self):
        return f"192.168.{self.number}.254" if self.is_at_home else PROVIDER

    @property
    def router(self):
        """The network namespace of its router."""
        return f"wk-router{self.number}"

    def on_router(self, *argv, stdin=""):
        return run("nsenter", f"--net=/run/netns/{self.router}", *argv, stdin=stdin)


def connect(node):
    port = f"{enclosure.LINKS}u{node.number}"
    if not node.is_at_home:
        run("ip", "addr", "replace", f"{PROVIDER}/24", "dev", BRIDGE)
        run("nft", "-f", "-", stdin=_HOSTER)
        plug_in(node.netns, "eth0", node.address, node.gateway, port)
        return
    run("ip", "netns", "add", node.router)
    plug_in(node.router, "outside", node.public, PROVIDER, port)
    node.on_router("sysctl", "-qw", "net.ipv4.ip_forward=1")
    node.on_router("nft", "-f", "-", stdin=GATEWAY)
    lan = "inside", "up", "type", "veth", "peer", "name", "eth0", "netns", node.netns
    node.on_router("ip", "link", "add", *lan)
    node.on_router("ip", "addr", "add", f"{node.gateway}/24", "dev", "inside")
    configure(node.netns, "eth0", node.address, node.gateway)


@contextlib.contextmanager
def with_optional_ports():
    """The hoster also lets connections to the kubelet and to NodePorts pass."""
    elements = "element bridge hoster open { 10250, 30000-32767 }"
    run("nft", f"add {elements}")
    try:
        yield
    finally:
        run("nft", f"delete {elements}")


def renumber(node):
    """Gives the machine's router another public address."""
    node.on_router("ip", "addr", "flush", "dev", "outside")
    configure(node.router, "outside", f"{INTERNET}.{100 + node.number}", PROVIDER)


@contextlib.contextmanager
def only_encrypted():
    """Asserts that the block sends only WireGuard, TLS and probes over the Internet."""
    with tempfile.NamedTemporaryFile(suffix=".pcap") as file:
        options = "-i", BRIDGE, "--immediate-mode", "-s", "200", "-Z", "root", "-w", file.name
        command = ["tcpdump", *options, f"ip and not ({_NOT_FOR_THE_TUNNEL})"]
        with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as capture:
            try:
                assert "listening on" in capture.stderr.readline()
                yield
            finally:
                capture.send_signal(signal.SIGTERM)
                capture.communicate()
        unexpected = " and ".join(f"not ({each})" for each in (_WIREGUARD, *_PROBES))
        others = run("tcpdump", "-nr", file.name, "-c", "20", unexpected)
        assert not others, f"outside of the tunnel:\n{others}"
        assert run("tcpdump", "-nr", file.name, "-c", "1", _WIREGUARD)
