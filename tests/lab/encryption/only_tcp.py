"""Two nodes between which no UDP passes, so that packets of pods take the TCP path."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from tests.debian_kernel.underlay import ALL_UDP, firewall
from tests.lab.encryption.encrypted_lab import (
    PATIENCE_S,
    Status,
    encrypted_lab,
    is_encrypted,
    wait,
    wire,
)
from tests.waiting import wait_until
from weave.router.v1 import router_pb2
from weave_lab import Lab


@contextmanager
def only_tcp(name: str) -> Iterator[Lab]:
    """The block begins when the path carries packets."""
    with encrypted_lab(name, "a-secret-without-udp") as lab, firewall(wire(lab), ALL_UDP):
        wait_for_tcp(lab)
        yield lab


def takes_tcp(status: Status) -> bool:
    """Does the other end answer there?"""
    (path,) = status.paths
    is_tcp = path.kind == router_pb2.PATH_KIND_TCP
    return is_tcp and path.state == router_pb2.PATH_STATE_ESTABLISHED


def wait_for_tcp(lab: Lab) -> None:
    """Returns when the pods `a` reach each other, and both routers name the TCP path."""
    here, there = (node.pod("a") for node in lab.nodes())
    ping = ["ping", "-n", "-c1", "-W1", there.address]
    wait_until(lambda: here.exec(ping).returncode == 0, PATIENCE_S)
    wait(lab, lambda status: is_encrypted(status) and takes_tcp(status))
