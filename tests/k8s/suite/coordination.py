"""Coordination and the API client with a real API server. The fake one must do the same."""

import asyncio
import random
import shutil
from collections import Counter
from contextlib import suppress
from types import SimpleNamespace
from uuid import uuid4

import pytest

from tests.k8s import figures, lone_api_server
from tests.waiting import wait_until
from weave_gossip.kubernetes import configmap
from weave_gossip.kubernetes.configmap import ConfigMapCoordination
from weave_ipam.codec import fence_book
from weave_ipam.core.ring.own_life import READ_AGAIN_S
from weave_ipam.core.values.documents import Fence, Holdings, Registration
from weave_ipam.core.values.effects import RecordHoldings, RegisterReturn
from weave_ipam.mesh.effect_runner import EffectRunner
from weave_kubernetes import api
from weave_kubernetes.mirror import Mirror
from weave_kubernetes.testing.api_server import FakeApiServer
from weave_model.peer import PeerName
from weave_runtime.rpc.coordination import RevisionConflictError
from weave_runtime.rpc.watch import Table
from weave_runtime.tasks.cancelling import cancel_until_done
from weave_runtime.testing.waiting import eventually

MAPS = "/api/v1/namespaces/default/configmaps"
ROLES = {"today": "get,list,watch,create,update,patch", "former": "get,list,watch,create,update"}
both = pytest.mark.parametrize("place", ["real", "fake"], indirect=True)


def nightly(*values):
    return pytest.param(*values, marks=pytest.mark.nightly)


@pytest.fixture(scope="module")
def real(tmp_path_factory):
    folder = tmp_path_factory.mktemp("api")
    with lone_api_server.running(folder, options=["--authorization-mode=RBAC"]) as server:
        (folder / "token").write_text(server.token)
        wait_until(lambda: not server.kubectl("get", "ns", "default", check=False).returncode)
        for name, verbs in ROLES.items():
            server.kubectl("create", "serviceaccount", name)
            server.kubectl("create", "role", name, f"--verb={verbs}", "--resource=configmaps")
            server.kubectl(
                "create", "rolebinding", name, f"--role={name}", f"--serviceaccount=default:{name}"
            )
            (folder / name).mkdir()
            shutil.copy(folder / "ca.crt", folder / name)
            (folder / name / "token").write_text(server.kubectl("create", "token", name).stdout)
        question = "auth", "can-i", "get", "cm", "--as=system:serviceaccount:default:former"
        wait_until(lambda: not server.kubectl(*question, check=False).returncode)
        yield server


@pytest.fixture
async def place(request, real, tmp_path, monkeypatch):
    """`client` and `agent` take a role; an empty one may do everything. `sent` counts methods."""
    # All writers and the server share one machine.
    monkeypatch.setattr(api, "TIMEOUT_S", 60)
    monkeypatch.setattr(configmap, "READ_S", 60)
    name, sent = uuid4().hex, Counter()

    class Counting(api.ApiClient):
        async def request(self, method, *rest, **options):
            sent[method] += 1
            return await super().request(method, *rest, **options)

    def client(role="today"):
        if getattr(request, "param", "real") == "real":
            return Counting("127.0.0.1", int(real.url.rpartition(":")[2]), real.folder / role)
        fake.forbidden = {"PATCH"} if role == "former" else set()
        return Counting("127.0.0.1", fake.port, tmp_path)

    def agent(role="today"):
        return ConfigMapCoordination(client(role), "default", name)

    async with FakeApiServer(tmp_path).running() as fake:
        await agent().compare_and_swap("first", 0, b"")
        sent.clear()
        yield SimpleNamespace(name=name, client=client, agent=agent, sent=sent)


@both
@pytest.mark.parametrize("count", [10, 30, nightly(50)])
async def test_each_writer_of_an_own_key_writes_once(place, count):
    await asyncio.gather(*(place.agent().compare_and_swap(f"k/{n}", 0, b"") for n in range(count)))

    assert place.sent == {"GET": count, "PATCH": count}
    assert len((await place.client().request("GET", f"{MAPS}/{place.name}"))["data"]) == count + 1


@both
@pytest.mark.parametrize("roles", [["today"] * 2, ["today", "former"], ["former"] * 2], ids=str)
async def test_one_writer_of_a_key_wins(place, roles):
    agents = [place.agent(role) for role in roles * 4]
    for revision in (0, 1):
        swaps = (each.compare_and_swap("k", revision, bytes([n])) for n, each in enumerate(agents))
        results = await asyncio.gather(*swaps, return_exceptions=True)

        assert Counter(map(type, results)) == {int: 1, RevisionConflictError: 7}
        assert (await agents[0].get("k")).value == bytes([results.index(revision + 1)])


class Peer:
    """The core of an ipam that knows no other peer, and the way to its gossip."""

    has_local_coordination = False

    def __init__(self, place, number):
        self.name, self.agent = PeerName(number.to_bytes(6)), place.agent()
        self.allocator = self.coordination = self
        self.answers = asyncio.Queue()
        self.runner = EffectRunner(self, self, Table())

    async def ask(self, effect):
        while True:
            self.runner.perform(effect)
            if answer := await self.answers.get():
                return answer
            await asyncio.sleep(READ_AGAIN_S * (1 + random.Random().random()))

    async def get(self, key):
        entry = await self.agent.get(key)
        return (entry.revision, entry.value) if entry else (0, b"")

    async def compare_and_swap(self, *arguments):
        with suppress(RevisionConflictError):
            return await self.agent.compare_and_swap(*arguments)

    def post(self, work):
        self.answers.put_nowait(work(0.0))

    def return_registered(self, *_):
        return True

    def fence_failed(self, *_):
        return False

    def holdings_recorded(self, lives, *_, is_local):
        return lives

    def holdings_failed(self, _now):
        return False

    async def record(self, epoch):
        """Returns all registrations."""
        own = Registration(self.name, epoch, "", Holdings(1))
        return await self.ask(RecordHoldings(own, has_claim=True))


@pytest.mark.parametrize("count", [4, nightly(10), nightly(30), nightly(100), nightly(200)])
async def test_peers_that_start_together_all_register(place, count):
    peers = [Peer(place, number) for number in range(1, count + 1)]

    await asyncio.gather(*(each.ask(RegisterReturn(0, "node", ())) for each in peers))

    figures.note(f"writes for {count} registrations at once", str(place.sent["PATCH"]))
    assert len(await peers[0].record(0)) == count


@pytest.mark.parametrize("length", [nightly(63), fence_book.MAX_NICKNAME_BYTES, nightly(253)])
async def test_5000_registrations_fit_beside_all_fences(place, length):
    peer, fences = Peer(place, 1), b""
    others = tuple(Registration(PeerName(n.to_bytes(6)), 1, "n" * length) for n in range(2, 5001))
    for each in others[: fence_book.FENCES_PER_KEY]:
        fences = fence_book.put(fences, Fence(each.peer, 1, peer.name))
    for number in range(fence_book.KEYS):
        await peer.compare_and_swap(f"{fence_book.PREFIX}{number}", 0, fences)

    await peer.ask(RegisterReturn(1, "n" * length, others))
    await asyncio.gather(*peer.runner._running.values())
    place.sent.clear()
    await peer.ask(RegisterReturn(1, "n" * length, ()))

    assert place.sent.keys() == {"GET"}
    assert len(await peer.record(1)) == 5000
    size = await place.client().get(f"{MAPS}/{place.name}", len)
    figures.note(f"ConfigMap of 5,000 nodes, names of {length}", f"{size >> 10} KiB")


@both
async def test_list_from_the_cache_has_pages(place, monkeypatch):
    monkeypatch.setattr(api, "PAGE_ITEMS", 2)
    client, sizes = place.client(""), []
    for number in range(3):
        await client.request("POST", "/api/v1/nodes", {"metadata": {"name": f"n{number}"}})

    def decode(text):
        sizes.append(len((page := api.page_of(text, bool)).items))
        return page

    while sum(sizes) < 3:
        sizes.clear()
        await client.pages("/api/v1/nodes", decode, may_be_stale=True)

    assert sizes == [2, 1]


@both
async def test_follower_from_before_a_restore_lists_again(place):
    seen, path = [], f"{MAPS}?fieldSelector=metadata.name%3D{place.name}"
    mirror = Mirror(place.client(), path, bool, seen.append, random.Random(1))
    await mirror.read_list()
    assert not await mirror._follower._has_gone_back()
    mirror._follower._version, mirror._follower._was_away = "9" * 12, True

    following = asyncio.create_task(mirror.run())

    await eventually(lambda: len(seen) == 2)
    await cancel_until_done(following)


@both
async def test_connection_outlasts_a_watch_that_the_server_ends(place, monkeypatch):
    monkeypatch.setattr(api, "WATCH_S", 1)
    client = place.client()
    _, version = await client.list(MAPS)
    monkeypatch.delattr(api, "connect")

    async for line in client.watch(MAPS, version):
        assert b"BOOKMARK" in line

    assert await client.request("GET", f"{MAPS}/{place.name}")
