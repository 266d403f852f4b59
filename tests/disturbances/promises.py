"""What weave-net promises while n1 is disturbed. A new promise is one entry.

A pod `APP-N` has the label `app=APP` and runs on node N. It exists if a promise names it.
"""

from dataclasses import dataclass

from tests.lab.domain_names import domains
from tests.lab.domain_names.domains import PORT
from tests.lab.egress.egress_lab import FIRST, SECOND, SERVER

OUTSIDE = "outside"
# Each pair has IPv4 first.
N1 = "10.99.0.1", "fd99::1"
NAMED = "198.51.100.2", "2001:db8:2::2"
# What the DHCP server and the router advertisements of the pod `rogue-1` offer.
OFFERED = "192.0.2.", "2001:db8:bad:"
HOST_PORT = 8080
NODE_PORTS = {30001: "web-1", 30002: "web-2", 30003: "pay-2"}
EGRESS = f"default/pay-1={'+'.join(SECOND)},default/pay-2={'+'.join(FIRST)}"


@dataclass(frozen=True)
class Promise:
    """Has clients for new and held connections, over TCP and UDP, in both families."""

    source: str
    # A pod, or two addresses.
    target: str | tuple[str, str]
    port: int = PORT
    is_forbidden: bool = False
    seen_as: tuple[str | None, str | None] = (None, None)
    # The target is a member of a multicast group, and the source sends to that.
    by_group: bool = False


PROMISES = {
    "no policy": Promise("web-1", "web-2"),
    "allowed ingress": Promise("web-2", "db-1"),
    "allowed ingress within the node": Promise("web-1", "db-1"),
    "allowed egress": Promise("jail-1", "web-2"),
    "forbidden ingress": Promise("other-2", "db-1", is_forbidden=True),
    "forbidden ingress within the node": Promise("other-1", "db-1", is_forbidden=True),
    "forbidden egress": Promise("jail-1", "other-2", is_forbidden=True),
    "Deny rule": Promise("names-1", SERVER, is_forbidden=True),
    "domain name that its client keeps": Promise("names-1", NAMED, seen_as=N1),
    "egress address of another node": Promise("pay-1", SERVER, seen_as=SECOND),
    "egress address for another node": Promise("pay-2", SERVER, seen_as=FIRST),
    "hostPort": Promise(OUTSIDE, N1, HOST_PORT),
    "NodePort": Promise(OUTSIDE, N1, 30001),
    "NodePort to another node": Promise(OUTSIDE, N1, 30002),
    "NodePort at the gateway of its pod": Promise(OUTSIDE, N1, 30003),
    "masquerade": Promise("web-1", SERVER, seen_as=N1),
    "multicast from the node": Promise("web-1", "web-2", by_group=True),
    "multicast to the node": Promise("web-2", "web-1", by_group=True),
    "forbidden multicast": Promise("other-2", "db-1", is_forbidden=True, by_group=True),
}


def _app(name):
    return {"podSelector": {"matchLabels": {"app": name}}}


# Without a conntrack entry, a UDP answer looks like a new connection in the other direction.
# So that direction is open only for TCP.
_ONLY_TCP = [{"ports": [{"protocol": "TCP"}]}]
POLICIES = {
    "db": _app("db") | {"ingress": [{"from": [_app("web")]}], "egress": _ONLY_TCP},
    "jail": _app("jail") | {"ingress": _ONLY_TCP, "egress": [{"to": [_app("web")]}]},
    "names": _app("names") | {"ingress": _ONLY_TCP},
    "rogue": _app("rogue"),
}


def _taken_from_a_pod(site):
    lines = site.programs.run("ip -oneline address; ip route show table all").splitlines()
    assert site.rogue.poll() is None, "the pod's DHCP server has ended"
    signs = *OFFERED, "proto ra", "via fe80::bad"
    return "; ".join(line for line in lines if any(map(line.__contains__, signs)))


def _plaintext(site):
    """Counts all since the start."""
    if site.variant != "encryption":
        return ""
    counted = site.wire.run("nft", "list counter bridge plaintext seen")
    return "" if "packets 0 " in counted else " ".join(counted.split())


def _closed_name(site):
    pod = site.pods["names-1"]
    try:
        is_open = all(domains.opens(pod, site.names.name(version=v, ttl_s=5)) for v in (4, 6))
    except OSError as error:
        return f"lookup: {error}"
    return "" if is_open else "its address is closed"


@dataclass(frozen=True)
class Check:
    """A promise without a steady client. `fault` takes the site, and is empty if all is well."""

    fault: object
    is_forbidden: bool = False


CHECKS = {
    "a pod does not configure its node": Check(_taken_from_a_pod, is_forbidden=True),
    "no plaintext with encryption": Check(_plaintext, is_forbidden=True),
    # A steady client would make npc write all the time, and so hide a missing repair.
    "a new domain name": Check(_closed_name),
    "transfers of a container inside a pod": Check(lambda site: site.guest.fault()),
    # The status names the stopped router, which is no excuse here.
    "conntrack after a planned stop": Check(
        lambda site: site.planned_stop.fault(), is_forbidden=True
    ),
}
