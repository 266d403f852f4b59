"""The DNS server on loopback. A second one is its upstream."""

import asyncio
import contextlib
import socket
import time
from ipaddress import ip_network
from itertools import repeat
from types import SimpleNamespace

import pytest
from dns import asyncquery, edns, flags, message, rrset
from dns.exception import Timeout

from weave_host.core.lookup import Client
from weave_host.core.names import SELF, UNKNOWN_PROJECT, Claim, Entry, Table, digest
from weave_host.names import resolver, server, upstream
from weave_host.names.resolver import MAX_ANSWERS, Resolver
from weave_host.names.upstream import read_upstreams
from weave_model.errors import Conflict

HERE, OTHER, STRANGER = "127.0.0.1", "127.0.0.2", "127.0.0.3"
CLOSED = (EOFError, ConnectionError)


@contextlib.asynccontextmanager
async def serving(domain):
    rig = SimpleNamespace(table=Table(domain), is_complete=True, now=0)
    rig.table.put(SELF, [Entry(f"web.{domain}", each) for each in ("10.32.0.2", "fd00::2")])
    rig.clients = SimpleNamespace(version=0, find=lambda a: None if a == STRANGER else rig.client)
    rig.client = Client(is_host=True)
    rig.resolver = Resolver(rig.table, rig.clients, lambda: rig.is_complete)
    rig.resolver.ranges = [ip_network("10.32.0.0/12")]
    listener = server.NameServer(rig.resolver, lambda: rig.now)
    async with contextlib.AsyncExitStack() as stack:
        for rig.port in range(25300, 25400):
            with contextlib.suppress(Conflict):
                await stack.enter_async_context(listener.listening(HERE, rig.port))
                break
        yield rig


@pytest.fixture
async def rig():
    async with serving("weave.local") as own, serving("example.org") as own.outside:
        own.resolver.upstreams = [(HERE, own.outside.port)]
        yield own


async def ask(rig, name="web", kind="A", send=asyncquery.tcp, source=HERE):
    return await send(message.make_query(name, kind), HERE, 30, rig.port, source)


def text(answer):
    return " ".join([answer.rcode().name, *(str(r) for each in answer.answer for r in each)])


@pytest.mark.parametrize("send", [asyncquery.udp, asyncquery.tcp])
@pytest.mark.parametrize(
    ("name", "kind", "expected"),
    [
        ("WEB.Weave.Local", "A", "NOERROR 10.32.0.2"),
        ("web", "AAAA", "NOERROR fd00::2"),
        ("web.weave.local", "MX", "NOERROR"),
        ("other.weave.local", "A", "NXDOMAIN"),
        ("2.0.32.10.in-addr.arpa", "PTR", "NOERROR web.weave.local."),
        ("3.0.32.10.in-addr.arpa", "PTR", "NXDOMAIN"),
        ("weave.local", "AXFR", "REFUSED"),
        ("web.example.org", "A", "NOERROR 10.32.0.2"),
        ("other.example.org", "A", "NXDOMAIN"),
        ("web.notweave.local", "A", "SERVFAIL"),
        ("x.10.in-addr.arpa", "PTR", "SERVFAIL"),
    ],
)
async def test_query_is_answered_or_forwarded(rig, send, name, kind, expected):
    assert text(await ask(rig, name, kind, send)) == expected


async def test_name_is_not_denied_before_the_mesh_is_known(rig, monkeypatch):
    monkeypatch.setattr(resolver, "WAIT_S", 0)
    rig.is_complete = False

    assert text(await ask(rig, "other")) == "SERVFAIL"


async def test_long_answer_needs_tcp(rig):
    rig.table.put(SELF, [Entry("web.weave.local", f"10.32.0.{n}") for n in range(200)])

    assert (await ask(rig, send=asyncquery.udp)).flags & flags.TC
    assert len((await ask(rig)).answer[0]) == MAX_ANSWERS


async def test_stranger_and_bad_datagrams_get_no_answer(rig):
    query = message.make_query("web", "A")
    bad = [b"", b"x" * 40, bytes(2000), message.make_response(query).to_wire()]
    for source, data in [(STRANGER, query.to_wire()), *((HERE, each) for each in bad)]:
        with socket.socket(type=socket.SOCK_DGRAM) as client:
            client.bind((source, 0))
            client.sendto(data, (HERE, rig.port))
            # The server answers in order.
            await ask(rig, send=asyncquery.udp)
            with pytest.raises(BlockingIOError):
                client.recv(512, socket.MSG_DONTWAIT)


async def test_rate_is_limited_for_each_client(rig, monkeypatch):
    monkeypatch.setattr(server, "QUERIES_PER_S", 1)
    await ask(rig)

    with pytest.raises(CLOSED):
        await ask(rig)
    assert (await ask(rig, source=OTHER)).answer
    rig.now += 1
    assert (await ask(rig)).answer


async def test_connections_are_limited_for_each_client(rig, monkeypatch):
    monkeypatch.setattr(server, "MAX_OPEN", 1)
    _, idle = await asyncio.open_connection(HERE, rig.port)

    with contextlib.closing(idle):
        assert (await ask(rig, source=OTHER)).answer
        with pytest.raises(CLOSED):
            await ask(rig)


async def test_forwarding_loop_ends(rig, monkeypatch):
    monkeypatch.setattr(upstream, "TIMEOUT_S", 0.2)
    rig.resolver.upstreams = [(HERE, rig.port)]

    assert text(await ask(rig, "example.org", send=asyncquery.udp)) == "SERVFAIL"


def test_server_is_not_its_own_upstream(tmp_path):
    path = tmp_path / "resolv.conf"
    path.write_text("nameserver 169.254.1.1\n#nameserver 192.0.2.1\nnameserver\nnameserver ::1")

    assert read_upstreams(path) == [("::1", 53)]


async def test_kept_answer_varies_its_order_and_follows_the_table(rig):
    addresses = [f"10.32.0.{n}" for n in range(10)]
    rig.table.put(SELF, [Entry("web.weave.local", each) for each in addresses])
    answers = [text(await ask(rig, send=asyncquery.udp)).split()[1:] for _ in range(20)]
    rig.table.put(SELF, [Entry("web.weave.local", "10.32.0.99")])

    assert all(sorted(each) == addresses for each in answers)
    assert len({each[0] for each in answers}) > 1
    assert text(await ask(rig, send=asyncquery.udp)) == "NOERROR 10.32.0.99"


async def test_answer_keeps_the_case_of_the_question_and_edns(rig):
    query = message.make_query("wEb", "AAAA", options=[edns.CookieOption(b"12345678", b"")])

    answer = await asyncquery.udp(query, HERE, 30, rig.port)

    assert (answer.answer[0].to_text(), answer.edns) == ("wEb. 1 IN AAAA fd00::2", 0)


async def test_name_that_no_container_has_goes_upstream(rig):
    rig.outside.table.put(SELF, [Entry("printer.example.org", "192.0.2.7")])

    assert text(await ask(rig, "printer")) == "NOERROR 192.0.2.7"


async def test_alias_with_dots_yields_to_the_outside(rig):
    names = ("web.example.org.weave.local", "api.example.org.weave.local")
    rig.table.put(SELF, [Entry(each, "10.32.0.66") for each in names])

    assert text(await ask(rig, "web.example.org")) == "NOERROR 10.32.0.2"
    assert text(await ask(rig, "api.example.org")) == "NOERROR 10.32.0.66"


async def test_query_waits_until_the_project_of_its_client_is_known(rig):
    own, other = (Entry("db.weave.local", f"10.32.0.{n}", project=n) for n in (7, 8))
    rig.table.put(SELF, [own, other], [Claim(7, digest(own.name))])
    rig.client = Client(ends={"10.32.0.9": ""}, project=UNKNOWN_PROJECT)
    asked = asyncio.create_task(ask(rig, "db"))
    assert not (await asyncio.wait([asked], timeout=0.1))[0]

    rig.client, rig.clients.version = Client(ends={"10.32.0.9": ""}, project=7), 1

    assert text(await asked) == "NOERROR 10.32.0.7"


def sender(source, port):
    udp = socket.socket(type=socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
    udp.bind((source, 0))
    udp.connect((HERE, port))
    return udp


async def test_quiet_client_does_not_wait_behind_a_busy_one(rig):
    # Each of these needs an answer of its own.
    queries = [message.make_query(f"n{n}.weave.local", "A").to_wire() for n in range(100)]
    with sender(OTHER, rig.port) as busy, sender(HERE, rig.port) as quiet:
        for each in queries:
            busy.send(each)
        quiet.send(queries[0])

        await asyncio.get_running_loop().sock_recv(quiet, 512)

        answered = 0
        with contextlib.suppress(BlockingIOError):
            while busy.recv(512):
                answered += 1
    assert answered < len(queries)


async def test_flood_does_not_fill_the_socket(rig, monkeypatch):
    monkeypatch.setattr(server, "QUERIES_PER_S", 2)
    query = message.make_query("web", "A").to_wire()
    with sender(OTHER, rig.port) as busy, sender(HERE, rig.port) as quiet:
        for _ in range(3):
            busy.send(query)
        await ask(rig, send=asyncquery.udp)

        # The server does not run meanwhile.
        for _ in range(20_000):
            busy.send(query)
        quiet.send(query)

        async with asyncio.timeout(5):
            assert await asyncio.get_running_loop().sock_recv(quiet, 512)


async def test_client_is_served_again_after_its_second(rig, monkeypatch):
    monkeypatch.setattr(server, "QUERIES_PER_S", 1)
    rig.now = 0.9
    await ask(rig)
    with pytest.raises(CLOSED):
        await ask(rig)

    async def is_served():
        with contextlib.suppress(Timeout):
            return await asyncquery.udp(message.make_query("web", "A"), HERE, 0.1, rig.port)

    for rig.now in range(1, 50):
        if answer := await is_served():
            break
    assert answer


class Upstream(asyncio.DatagramProtocol):
    """Gives its own address for each name. `delays` are for the next queries; None loses one."""

    def __init__(self, address, delays):
        self.address, self.delays = address, iter(delays)

    def connection_made(self, transport):
        self.transport, self.server = transport, transport.get_extra_info("sockname")

    def datagram_received(self, data, client):
        answer = message.make_response(message.from_wire(data))
        answer.answer = [rrset.from_text(answer.question[0].name, 1, "IN", "A", self.address)]
        if (delay_s := next(self.delays, None)) is not None:
            loop = asyncio.get_running_loop()
            loop.call_later(delay_s, self.transport.sendto, answer.to_wire(), client)


@contextlib.asynccontextmanager
async def upstreams(rig, *delays):
    made = [Upstream(f"192.0.2.{n}", each) for n, each in enumerate(delays, 1)]
    with contextlib.ExitStack() as stack:
        for each in made:
            loop = asyncio.get_running_loop()
            await loop.create_datagram_endpoint(lambda each=each: each, (HERE, 0))
            stack.callback(each.transport.close)
        rig.resolver.upstreams = [each.server for each in made]
        yield made


async def outside(rig, number=0):
    return text(await ask(rig, f"n{number}.example.com", send=asyncquery.udp))


@pytest.mark.slow
async def test_dead_server_costs_one_slow_lookup_and_comes_back(rig, monkeypatch):
    # On a busy machine, this process can need longer for the hundred queries.
    monkeypatch.setattr(upstream, "TIMEOUT_S", 25)
    async with upstreams(rig, [], repeat(0)) as (first, _):
        together = await asyncio.gather(*(outside(rig, n) for n in range(100)))
        began = time.monotonic()
        later = [await outside(rig, n) for n in range(5)]
        assert time.monotonic() - began < 2
        assert {*together, *later} == {"NOERROR 192.0.2.2"}

        first.delays = repeat(0)

        async with asyncio.timeout(10):
            while await outside(rig) != "NOERROR 192.0.2.1":  # noqa: ASYNC110 - no event for it
                await asyncio.sleep(0.05)


@pytest.mark.slow
@pytest.mark.parametrize("delays", [[2.3], [None, 0]], ids=["late", "lost"])
async def test_only_server_gets_time_and_a_second_datagram(rig, delays):
    async with upstreams(rig, delays):
        assert await outside(rig) == "NOERROR 192.0.2.1"
