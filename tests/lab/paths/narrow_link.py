"""A router with a small MTU between two nodes of a lab. It sends real ICMP errors.

The bridge of the underlay hands large packets of tunnels to its own namespace, which routes them.
So the nodes need no other routes.
"""

import contextlib

from tests.lab.spaces import mac
from weave_lab.underlay import BRIDGE

_RULES = """
table bridge narrow {{
  chain frames {{
    type filter hook prerouting priority -300
    {ip} saddr {{ {ends} }} {ip} daddr {{ {ends} }} udp dport 6783-6786 meta length > {mtu} \
      meta pkttype set host ether daddr set {mac}
  }}
}}
table inet narrow {{
  chain redirects {{
    type filter hook output priority 0
    icmp type redirect drop
    icmpv6 type nd-redirect drop
  }}
}}
"""


def narrow(wire, ends, mtu):
    """`ends`: two underlay addresses."""
    for address in ends:
        wire.run("ip", "route", "replace", address, "dev", BRIDGE, "mtu", "lock", str(mtu))
    wire.set_sysctl(_forwarding(ends), "1")
    ip, router = "ip6" if ":" in ends[0] else "ip", mac(wire, BRIDGE).hex(":")
    wire.run("nft", _RULES.format(ip=ip, ends=", ".join(ends), mtu=mtu, mac=router))


def widen(wire, ends):
    wire.run("nft", "delete table bridge narrow; delete table inet narrow")
    wire.set_sysctl(_forwarding(ends), "0")
    for address in ends:
        wire.run("ip", "route", "delete", address, "dev", BRIDGE)


@contextlib.contextmanager
def narrowed(wire, ends, mtu):
    narrow(wire, ends, mtu)
    try:
        yield
    finally:
        widen(wire, ends)


def _forwarding(ends):
    return f"net/ipv{6 if ':' in ends[0] else 4}/conf/all/forwarding"
