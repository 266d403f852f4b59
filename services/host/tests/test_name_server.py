"""The DNS server on loopback. A second one is its upstream."""

import asyncio
import contextlib
import socket
from ipaddress import ip_network
from types import SimpleNamespace

import pytest
from dns import asyncquery, flags, message

from weave_host.core.names import SELF, Entry, Table
from weave_host.names import server
from weave_host.names.resolver import MAX_ANSWERS, Resolver, read_upstreams
from weave_model.errors import Conflict

HERE, OTHER, STRANGER = "127.0.0.1", "127.0.0.2", "127.0.0.3"
CLOSED = (EOFError, ConnectionError)


@contextlib.asynccontextmanager
async def serving(domain):
    rig = SimpleNamespace(table=Table(domain), is_complete=True, now=0)
    rig.table.put(SELF, [Entry(f"web.{domain}", each) for each in ("10.32.0.2", "fd00::2")])
    rig.resolver = Resolver(rig.table, lambda: rig.is_complete)
    rig.resolver.ranges = [ip_network("10.32.0.0/12")]
    listener = server.NameServer(rig.resolver, lambda client: client != STRANGER, lambda: rig.now)
    async with contextlib.AsyncExitStack() as stack:
        for rig.port in range(25300, 25400):
            with contextlib.suppress(Conflict):
                await stack.enter_async_context(listener.listening(HERE, rig.port))
                break
        yield rig


@pytest.fixture
async def rig():
    async with serving("weave.local") as own, serving("example.org") as upstream:
        own.resolver.upstreams = [(HERE, upstream.port)]
        yield own


async def ask(rig, name="web", kind="A", send=asyncquery.tcp, source=HERE):
    return await send(message.make_query(name, kind), HERE, 30, rig.port, source)


def text(answer):
    return " ".join([answer.rcode().name, *(str(r) for rrset in answer.answer for r in rrset)])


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


async def test_name_is_not_denied_before_the_mesh_is_known(rig):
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


async def test_forwarding_loop_ends(rig):
    rig.resolver.upstreams = [(HERE, rig.port)]

    assert text(await ask(rig, "example.org", send=asyncquery.udp)) == "SERVFAIL"


def test_server_is_not_its_own_upstream(tmp_path):
    path = tmp_path / "resolv.conf"
    path.write_text("nameserver 169.254.1.1\n#nameserver 192.0.2.1\nnameserver\nnameserver ::1")

    assert read_upstreams(path) == [("::1", 53)]
