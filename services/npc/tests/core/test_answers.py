"""What the packets of a resolver teach."""

import ipaddress
import struct
from itertools import pairwise

import dns.message
import dns.name
import dns.rcode
import dns.rrset
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from weave_model.prefix import Prefix
from weave_npc.core.names.lookups import Asker, Lookups
from weave_npc.core.names.messages import Answer, read_answer
from weave_npc.core.names.pace import Pace
from weave_npc.core.names.packets import Packet, Stream, read_packet
from weave_npc.core.names.reader import Reader
from weave_policy.policy import Names

NAMES = Names.of(["example.org", "*.example.org", "*.svc.cluster.local"])
RESOLVER, POD, NEIGHBOUR = map(Prefix.parse, ("10.96.0.10", "10.32.0.2", "10.32.0.3"))
SERVER, FORGED = Prefix.parse("192.0.2.1"), Prefix.parse("192.0.2.66")
SYN = 2


def response(name, *records, kind="A", beside=(), rcode=dns.rcode.NOERROR):
    message = dns.message.make_response(dns.message.make_query(name, kind, id=1))
    for section, texts in ((message.answer, records), (message.additional, beside)):
        section.extend(dns.rrset.from_text(*each.split(maxsplit=4)) for each in texts)
    message.set_rcode(rcode)
    return message.to_wire()


def answer(name, address):
    kind = "AAAA" if ":" in address else "A"
    return response(name, f"{name}. 30 IN {kind} {address}", kind=kind)


def framed(message):
    return len(message).to_bytes(2, "big") + message


GOOD, FORGERY = answer("example.org", "192.0.2.1"), answer("example.org", "192.0.2.66")


def reading(answers_per_s=1000):
    lookups = Lookups()
    for pod in (POD, NEIGHBOUR):
        lookups.put_asker(Asker((pod,), frozenset({NAMES})))
    options = {"cluster_domain": "cluster.local", "grace_s": 60, "answers_per_s": answers_per_s}
    return Reader(lookups, Prefix.parse("10.32.0.0/12").contains, **options), lookups


def datagram(message, pod=POD):
    return Packet(RESOLVER, pod, 4000, message)


def segment(sequence, payload=b"", flags=0, port=4000):
    return Packet(RESOLVER, POD, port, payload, sequence, flags)


owners = st.sampled_from(["a.test.", "B.test.", "c.a.test.", "d.org."])


@settings(max_examples=60)
@given(
    question=owners,
    kind=st.sampled_from(["A", "AAAA"]),
    aliases=st.dictionaries(owners, st.tuples(owners, st.integers(0, 999)), max_size=3),
    records=st.lists(st.tuples(owners, st.ip_addresses()), max_size=12),
)
def test_read_answer_agrees_with_dnspython(question, kind, aliases, records):
    texts = [f"{name} {ttl} IN CNAME {target}" for name, (target, ttl) in aliases.items()]
    texts += (
        f"{name} 500 IN {'A' if address.version == 4 else 'AAAA'} {address}"
        for name, address in records
        if name not in aliases
    )
    message = response(question, *texts, kind=kind)
    try:
        chain = dns.message.from_wire(message).resolve_chaining()
        ttls = {
            Prefix.parse(str(ipaddress.ip_address(each.address))): chain.minimum_ttl
            for each in chain.answer or ()
        }
    except dns.message.ChainTooLong:
        ttls = {}

    targets = tuple(str(each[0].target).lower()[:-1] for each in chain.cnames) if ttls else ()
    assert read_answer(message) == (Answer(question.lower()[:-1], ttls, targets) if ttls else None)


@given(st.lists(st.tuples(st.integers(0, len(GOOD) - 1), st.integers(0, 255))), st.integers(0, 60))
def test_damaged_input_raises_nothing(changes, length):
    message = bytearray(GOOD)
    for offset, value in changes:
        message[offset] = value

    found = read_answer(bytes(message[:length]))

    assert found is None or len(found.ttls_s) == 1
    assert read_packet(bytes(message[:19])) is None


@pytest.mark.parametrize(
    "message",
    [
        response("example.org", "other.test. 30 IN A 192.0.2.66"),
        response("other.test", "example.org. 30 IN A 192.0.2.66"),
        response("example.org", beside=["example.org. 30 IN A 192.0.2.66"]),
        response("example.org", "example.org. 30 IN A 192.0.2.66", kind="TXT"),
        response("example.org", "example.org. 30 IN A 192.0.2.66", rcode=dns.rcode.FORMERR),
        response("a.test", "a.test. 1 IN CNAME example.org.", "example.org. 1 IN A 192.0.2.66"),
        answer(r"a\.example.org", "192.0.2.66"),
        FORGERY[:2] + b"\x01\x00" + FORGERY[4:],
        FORGERY[:2] + b"\xa8\x00" + FORGERY[4:],
        FORGERY[:12] + b"\xc0\x0c" + FORGERY[14:],
    ],
    ids=[
        *("other owner", "other question", "additional", "other type", "error", "target of CNAME"),
        *("dot in a label", "query", "update", "loop"),
    ],
)
def test_only_the_chain_from_the_question_of_an_answer_opens_an_address(message):
    reader, lookups = reading()

    reader.read(datagram(message), 0)

    assert lookups.addresses_of(NAMES) == set()


def test_address_expires_after_its_ttl_and_the_grace():
    reader, lookups = reading()

    assert reader.read(datagram(GOOD), 100).opened == {SERVER}

    lookups.expire(189)
    assert lookups.addresses_of(NAMES) == {SERVER}
    lookups.expire(190)
    assert lookups.addresses_of(NAMES) == set()


@pytest.mark.parametrize(
    ("name", "address", "is_open"),
    [
        ("a.example.org", "10.32.0.9", False),
        ("svc.cluster.local.example.org", "10.32.0.9", False),
        ("db.shop.svc.cluster.local", "10.32.0.9", True),
        ("a.example.org", "10.0.0.9", True),
        *(
            (name, address, False)
            for name in ("a.example.org", "a.svc.cluster.local")
            for address in (
                *("169.254.169.254", "127.0.0.1", "239.1.1.1", "fe80::1", "ff02::1"),
                *("fd00:ec2::254", "fd00:ec2::23", "fd20:ce::254", "100.100.100.200"),
                *("168.63.129.16", "fd00:c1::a9fe:a9fe", "fd00:a9fe:a9fe::1"),
            )
        ),
    ],
)
def test_name_outside_the_cluster_opens_no_address_inside(name, address, is_open):
    reader, lookups = reading()

    reader.read(datagram(answer(name, address)), 0)

    assert (bool(lookups.addresses_of(NAMES)), reader.refused) == (is_open, not is_open)


def test_pod_beyond_its_budget_is_not_read_until_it_recovers():
    reader, lookups = reading(answers_per_s=5)
    for _ in range(10):
        reader.read(datagram(answer("a.test", "192.0.2.9")), 0)

    reader.read(datagram(GOOD), 0)

    assert (lookups.addresses_of(NAMES), reader.unread) == (set(), 1)
    assert reader.read(datagram(GOOD, NEIGHBOUR), 0).addresses
    assert reader.read(datagram(GOOD), 1).addresses


@settings(max_examples=100)
@given(st.data(), st.lists(st.binary(max_size=40), max_size=5), st.sampled_from([7, 2**32 - 20]))
def test_stream_gives_each_message_once_in_any_order_of_segments(data, messages, first):
    sent = b"".join(map(framed, messages))
    offsets = st.integers(0, len(sent))
    cuts = sorted({0, len(sent), *data.draw(st.lists(offsets, max_size=8))})
    again = data.draw(st.lists(st.tuples(offsets, offsets), max_size=5))
    stream = Stream(first)

    found = [
        message
        for start, end in data.draw(st.permutations([*pairwise(cuts), *again]))
        for message in stream.take((first + 1 + start) % 2**32, sent[start:end])
    ]

    assert found == messages


@pytest.mark.parametrize("missed", ["nothing", "the SYN", "the first segment", "a new SYN"])
def test_text_in_an_answer_is_never_a_message(missed):
    """A TXT record has a forged answer, and a segment begins exactly there."""
    reader, lookups = reading()
    text = framed(FORGERY)
    whole = framed(
        response(
            "a.test",
            f"a.test. 1 IN TXT \\# {len(text) + 1} {len(text):02x}{text.hex()}",
            kind="TXT",
        )
    )
    start = whole.index(text)
    last = segment(101 + start, text)
    packets = {
        "nothing": [segment(100, flags=SYN), segment(101, whole[:start])],
        "the SYN": [segment(101, whole[:start])],
        "the first segment": [segment(100, flags=SYN)],
        "a new SYN": [segment(100 + start, flags=SYN)],
    }
    for packet in packets[missed]:
        reader.read(packet, 0)
    if missed == "a new SYN":
        reader.forget_streams()

    reader.read(last, 0)

    assert lookups.addresses_of(NAMES) == set()


def test_stream_ends_when_its_pod_was_not_read_for_a_while():
    reader, lookups = reading()
    reader.read(segment(100, flags=SYN), 0)
    asker = lookups.asker(POD)
    lookups.remove_asker(asker)
    lookups.put_asker(asker)

    reader.read(segment(101, framed(FORGERY)), 0)

    assert lookups.addresses_of(NAMES) == set()


def test_answer_opens_an_address_only_for_a_list_that_lacks_it():
    reader, lookups = reading()
    lookups.put_asker(Asker((NEIGHBOUR,), frozenset({NAMES, Names.of(["b.example.org"])})))
    reader.read(datagram(GOOD), 0)

    opened = [
        reader.read(datagram(answer(name, "192.0.2.1"), NEIGHBOUR), 0).opened
        for name in ("a.example.org", "b.example.org", "b.example.org")
    ]

    assert opened == [set(), {SERVER}, set()]


def test_only_a_busy_pod_waits_and_only_in_the_quiet_second():
    pace = Pace()

    assert not any(pace.delay_s(POD, 108) for _ in range(30))
    assert (pace.delay_s(POD, 109.25), pace.delay_s(NEIGHBOUR, 109.25)) == (0.75, 0)
    assert not any(pace.delay_s(POD, 119.5) for _ in range(20))


@pytest.mark.parametrize(("others", "size"), [(256, 0), (5, 60_000)])
def test_pod_loses_its_oldest_stream_at_a_limit(others, size):
    reader, lookups = reading()
    reader.read(segment(100, flags=SYN), 0)
    for port in range(others):
        reader.read(segment(100, b"\xff" * size, SYN, port), 0)
    reader.read(segment(100, flags=SYN, port=5000), 0)

    reader.read(segment(101, framed(FORGERY)), 0)
    reader.read(segment(101, framed(GOOD), port=5000), 0)

    assert lookups.addresses_of(NAMES) == {SERVER}


@pytest.mark.parametrize(
    ("fragment", "missing", "is_read"),
    [(0x4000, 0, True), (0x2000, 0, False), (1, 0, False), (0, 1, False)],
)
def test_read_packet_takes_only_whole_datagrams(fragment, missing, is_read):
    body = struct.pack(">HHHH", 53, 4000, 8 + len(GOOD), 0) + GOOD
    head = struct.pack(">BxH2xHxB2x", 0x45, 20 + len(body) + missing, fragment, 17)

    found = read_packet(head + RESOLVER.to_bytes() + POD.to_bytes() + body)

    assert found == (datagram(GOOD) if is_read else None)
