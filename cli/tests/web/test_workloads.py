"""Which workloads may talk to each other."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator, Sequence
from itertools import product

import grpc
import pytest

from weave_cli.web.model import Pod
from weave_cli.web.testing.simulated import SimulatedCluster
from weave_cli.web.verdicts import Cell
from weave_cli.web.workloads import MAX_SIDE, examine, matrix, workloads
from weave_client import Decision, NotAnswering, Verdict

# Whether the policies of a pod allow the pod and the address at the other end.
Rule = Callable[[Pod, Pod, str], bool]


class Judged(SimulatedCluster):
    """Its npc has one rule for each direction."""

    def __init__(self, pods: Sequence[Pod], ingress: Rule, egress: Rule = lambda *_: True) -> None:
        super().__init__(1)
        self.all, self.ingress, self.egress, self.asked = pods, ingress, egress, 0

    def pods(self, peer: str = "") -> Iterator[Pod]:
        return iter(self.all)

    async def verdict(self, source: str, destination: str, port: int) -> Verdict:
        self.asked += 1
        outside = Pod("outside", ("198.51.100.1", "2001:db8::1"))
        one, other = (
            next(e for e in (*self.all, outside) if word in (e.name, *e.addresses))
            for word in (source, destination)
        )
        family = ":" in source + destination
        egress = self.egress(one, other, other.addresses[family])
        ingress = self.ingress(other, one, one.addresses[family])
        decisions = Decision("egress", egress, "", ""), Decision("ingress", ingress, "", "")
        return Verdict(egress and ingress, "", decisions)


def replica(name: str, number: int, **labels: str) -> Pod:
    host = f"{ord(name[0])}.{number}"
    addresses = f"10.32.{host}", f"fd00::{host.replace('.', ':')}"
    return Pod(f"shop/{name}-{number}", addresses, {"app": name, **labels})


async def cell(cluster: Judged, source: str, destination: str) -> Cell:
    found = await matrix(cluster, 80, [])
    return found.rows[found.sources.index(source)][found.destinations.index(destination)]


def test_workloads_have_the_names_of_the_map() -> None:
    pods = [
        Pod("shop/web-5d8f-x2x9p", (), {"app": "web", "pod-template-hash": "5d8f"}),
        Pod("shop/web-6c7d-k8s7q", (), {"app": "other", "pod-template-hash": "6c7d"}),
        Pod("shop/db-0", (), {"statefulset.kubernetes.io/pod-name": "db-0"}),
        Pod("data-store/debug", ()),
        Pod("data-store/backup", ()),
    ]

    sizes = {name: len(each) for name, each in workloads(pods).items()}

    assert sizes == {"data-store/backup": 1, "data-store/debug": 1, "shop/db": 1, "shop/web": 2}


async def test_workload_to_itself_is_about_distinct_pods() -> None:
    pods = [replica("db", 0), replica("db", 1), replica("web", 0)]
    cluster = Judged(pods, lambda own, other, _: own is other)

    assert (await cell(cluster, "shop/db", "shop/db")).is_allowed is False
    assert not (await cell(cluster, "shop/web", "shop/web")).has_pairs


@pytest.mark.parametrize("seed", range(60))
async def test_verdict_holds_for_all_pairs_or_says_some(seed: int) -> None:
    """Rules tell pods apart by labels, by the names of ports, and by addresses of each family."""
    chance = random.Random(seed)
    pods = [
        Pod(pod.name, pod.addresses, pod.labels, chance.choice([(), (), (("http", "TCP", 80),)]))
        for name in ("db", "web")
        for pod in (
            replica(name, n, role=chance.choice("aab")) for n in range(chance.randint(2, 5))
        )
    ]
    odds = chance.choice([0.03, 0.2, 0.9, 0.99])

    def rule(direction: str) -> Rule:
        return lambda own, other, address: (
            random.Random(f"{seed}{direction}{own.labels}{own.ports}{address}").random() < odds
        )

    cluster = Judged(pods, rule("ingress"), rule("egress"))
    for (source, ones), (destination, others) in product(workloads(pods).items(), repeat=2):
        truth = {
            (await cluster.verdict(*ends, 80)).is_allowed
            for one, other in product(ones, others)
            for ends in zip(one.addresses, other.addresses, strict=True)
            if one is not other
        }
        found = await cell(cluster, source, destination)

        assert ({True, False} if found.is_partial else {found.is_allowed}) == truth


async def test_large_workloads_are_not_guessed_and_a_click_decides() -> None:
    pods = [replica(name, number) for name in ("db", "web") for number in range(50)]
    cluster = Judged(pods, lambda _, other, __: other.name != "shop/web-49")
    cluster.most_verdicts = 120

    found = await cell(cluster, "shop/web", "shop/db")

    assert (found.is_allowed, found.is_partial, cluster.asked <= 120) == (None, False, True)
    assert "too many pods" in found.doubt
    examined = await examine(cluster, "shop/web", "shop/db", 80)
    assert (examined.cell.is_partial, examined.source) == (True, "shop/web-49")


async def test_too_few_questions_for_all_cells_still_decide_most() -> None:
    pods = [replica(name, number) for name in "abcdefgh" for number in range(2)]
    cluster = Judged(pods, lambda *_: True)
    cluster.most_verdicts = 300

    found = await matrix(cluster, 80, [])

    assert sum(each.is_allowed is True for row in found.rows for each in row) >= 300 // 4
    assert cluster.asked <= 300


async def test_npc_that_is_down_is_asked_once_and_named() -> None:
    def down(*_: object) -> bool:
        raise NotAnswering("npc is down", grpc.StatusCode.UNAVAILABLE, "")

    cluster = Judged([replica("db", 0), replica("web", 0)], down)

    assert "is down" in (await cell(cluster, "shop/web", "shop/db")).doubt
    assert cluster.asked == 1


async def test_matrix_has_the_chosen_namespaces() -> None:
    found = await matrix(SimulatedCluster(10), 5432, ["mail", "shop"])

    denied = [
        (found.sources[row], found.destinations[column])
        for row, cells in enumerate(found.rows)
        for column, each in enumerate(cells)
        if each.is_allowed is False
    ]
    assert found.sources == (
        "mail/api",
        "mail/queue",
        "shop/cart",
        "shop/db",
        "shop/web",
        "outside",
    )
    assert denied == [("mail/queue", "shop/db")]


async def test_pages_of_the_matrix_have_all_pairs() -> None:
    pods = [replica(chr(ord("a") + number), 0) for number in range(MAX_SIDE + 3)]
    cluster = Judged(pods, lambda *_: True)

    pages = [await matrix(cluster, 80, [], *each) for each in product(range(2), repeat=2)]

    pairs = {pair for each in pages for pair in product(each.sources, each.destinations)}
    assert pairs == set(product([*workloads(pods), "outside"], repeat=2))


@pytest.mark.parametrize(
    ("words", "ends"),
    [
        (("shop/web", "shop/db"), ("shop/web-0", "shop/db-1")),
        (("web", "db"), ("shop/web-0", "shop/db-1")),
        (("shop/db", "shop/db-0"), ("shop/db-1", "shop/db-0")),
        (("shop/web", "outside"), ("shop/web-0", "outside")),
    ],
)
async def test_examine_takes_the_names_of_workloads(words, ends) -> None:
    cluster = Judged([replica("db", 0), replica("db", 1), replica("web", 0)], lambda *_: True)

    found = await examine(cluster, *words, 80)

    assert ((found.source, found.destination), found.cell.is_allowed) == (ends, True)
