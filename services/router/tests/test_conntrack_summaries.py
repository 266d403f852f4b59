"""Summaries of the entries in a dump of conntrack."""

import socket
import struct

from weave_netlink import conntrack_search

ONE, OTHER = socket.inet_aton("10.32.0.2"), socket.inet_aton("192.0.2.1")
ASSURED = 4


def attribute(kind, payload):
    return struct.pack("=HH", 4 + len(payload), kind) + payload


def entry(*more):
    ends = [attribute(1, near) + attribute(2, far) for near, far in ((ONE, OTHER), (OTHER, ONE))]
    tuples = [attribute(0x8001 + way, attribute(0x8001, ends[way])) for way in (0, 1)]
    status = attribute(3, ASSURED.to_bytes(4))
    body = b"".join([bytes([socket.AF_INET, 0, 0, 0]), *tuples, status, *more])
    return struct.pack("=IHHII", 16 + len(body), 1 << 8, 0, 0, 0) + body


def test_entry_of_a_flowtable_has_no_timeout_and_does_not_end_the_search():
    dump = entry() + entry(attribute(7, (30).to_bytes(4)))

    offloaded, usual = (each[:5] for each in conntrack_search.summaries(dump))

    assert usual == (ONE, OTHER, ASSURED, 0, 30)
    assert offloaded[:4] == usual[:4]
    assert offloaded[4] > 5 * 86400
