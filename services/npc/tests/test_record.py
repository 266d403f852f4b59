"""The record keeps true sums within its limits, for eight days."""

import pytest

from services.npc.tests.core.test_names_in_the_table import policy
from services.npc.tests.fake_connections import enforcement
from weave_model.trials import CHECK_LABEL
from weave_npc.core.growth import LIFE_S, Growth, Reading
from weave_npc.core.record import edges
from weave_npc.core.record.edges import Counts, Edge, Kind, Ledger, Party
from weave_npc.core.record.parties import party
from weave_npc.core.record.periods import KEPT_S, Covered, Period, Span, gaps
from weave_npc.core.record.verdicts import Judge
from weave_npc.record import files
from weave_npc.record.files import RecordFiles
from weave_policy.facts import Pod, PodKey
from weave_policy.network_policy import parse_network_policy

__all__ = ["enforcement"]

DAY_S = 86_400


def pod(name, **labels):
    return Party(Kind.POD, "shop", name, "Pod", tuple(({"app": name} | labels).items()))


def edge(source, destination, port=80):
    return Edge(source, destination, "local", "TCP", port)


@pytest.mark.parametrize(
    ("second", "added"),
    [
        (Reading(5, 10), 0),
        (Reading(9, 20), 4),
        # The counter has ended, and a new one has begun.
        (Reading(2, 20), 2),
        (Reading(5, 11 + LIFE_S), 5),
        (Reading(6, 11 + LIFE_S), 6),
    ],
)
def test_growth_of_a_counter(second, added):
    growth = Growth()
    growth.take({b"a": Reading(5, 10)}, 10)
    assert growth.take({}, 15) == {}

    assert (
        sum(each.packets for each in growth.take({b"a": second}, second.last_s).values()) == added
    )


def test_scans_and_crowds_push_out_no_other_workload():
    ledger = Ledger()
    for number in range(20):
        for port in range(1, 3000):
            ledger.add(edge(pod(f"scan{number}"), pod("db"), port), Counts(answered=1))
    for number in range(5000):
        ledger.add(edge(Party(Kind.OUTSIDE, address=str(number)), pod("web")), Counts(answered=1))

    ledger.add(edge(pod("job"), pod("db")), Counts(answered=1))

    assert ledger.edges[edge(pod("job"), pod("db"))].answered == 1
    assert ledger.edges[edge(Party(Kind.OUTSIDE), pod("web"))].answered > 4000
    assert len(ledger.edges) < edges.FULL
    assert sum(each.answered for each in ledger.edges.values()) == 20 * 2999 + 5001


def test_failed_attempts_leave_room_for_the_connections_of_their_source():
    ledger = Ledger()
    for port in range(1000, 9000):
        ledger.add(edge(pod("web"), pod("db"), port), Counts(blocked=1))

    ledger.add(edge(pod("web"), pod("db")), Counts(answered=1))

    assert edge(pod("web"), pod("db")) in ledger.edges
    assert len(ledger.edges) == edges.MOST_FAILED + 2


def store(folder, start_s):
    period = Period(covered=[Covered(start_s, start_s + 300, ("shop",))])
    period.ledger.add(edge(pod("web"), pod("db")), Counts(start_s, answered=1))
    folder.save(Span.around(start_s), period)


def total(folder):
    return sum(e.answered for e in folder.total(folder.spans(), ())[0].ledger.edges.values())


def test_eight_days_stay_in_few_files(tmp_path, monkeypatch):
    monkeypatch.setattr(files, "replace_file", lambda path, content: path.write_bytes(content))
    folder = RecordFiles(tmp_path)
    for start_s in range(0, 10 * DAY_S, 1800):
        store(folder, start_s)
        folder.age(start_s + 300)

    assert KEPT_S // 1800 <= total(folder) <= KEPT_S // 1800 + 12
    assert len(folder.spans()) < 70


@pytest.mark.parametrize("last_s", [1800, 3600, 5400])
def test_period_of_an_unbroken_record_has_no_gap_at_any_time(tmp_path, monkeypatch, last_s):
    monkeypatch.setattr(files, "replace_file", lambda path, content: path.write_bytes(content))
    folder = RecordFiles(tmp_path)
    for now_s in range(300, 4 * 3600, 300):
        store(folder, now_s - 300)
        folder.age(now_s)

        found, since_s = folder.total(folder.spans(), (), max(0, now_s - last_s))

        assert gaps(found.covered, (), since_s, now_s) == []
        assert [e.answered for e in found.ledger.edges.values()] == [(now_s - since_s) // 300]
        assert now_s - since_s <= (last_s if last_s <= 3600 else last_s + 3600)


def test_crash_while_periods_are_joined_counts_nothing_twice(tmp_path):
    folder = RecordFiles(tmp_path)
    store(folder, 0)
    [(path, content)] = [(each, each.read_bytes()) for each in tmp_path.iterdir()]
    folder.age(7200)
    path.write_bytes(content)

    folder.age(7200)

    assert (total(folder), folder.spans()) == (1, [Span(0, 3600)])


def test_damaged_or_removed_period_is_a_gap(tmp_path, monkeypatch):
    folder = RecordFiles(tmp_path)
    for start_s in range(0, 1200, 300):
        store(folder, start_s)
    (tmp_path / "600-300.z").write_bytes(b"torn")
    newer = sum(each.stat().st_size for each in tmp_path.iterdir() if each.name != "0-300.z")
    monkeypatch.setattr(files, "MOST_BYTES", newer)

    folder.age(1200)

    covered = folder.total(folder.spans(), ())[0].covered
    assert gaps(covered, ["shop"], 0, 1300) == [(0, 300), (600, 900), (1200, 1300)]
    assert gaps(covered, ["other"], 0, 1300) == [(0, 1300)]


def test_edges_of_departed_pods_are_judged_by_their_labels(enforcement):
    """Only `app=web` may reach `db`."""
    judge = Judge(enforcement.world, "n1", enforcement.world.policies.values())
    sources = pod("gone", app="web"), pod("gone"), pod("db"), Party(Kind.OUTSIDE, address="::7")

    verdicts = [judge.decide(edge(source, pod("db"))).allowed for source in sources]

    assert verdicts == [True, False, False, False]
    assert judge.decide(edge(edges.UNKNOWN, pod("db"))) is None


def test_dry_run_finds_a_call_that_breaks_for_one_replica(enforcement):
    """The change closes set-1."""
    world, key = enforcement.world, "statefulset.kubernetes.io/pod-name"
    for name in ("set-0", "set-1"):
        world.put_pod(Pod(PodKey("shop", name), {"app": "set", key: name}))
    spec = {"podSelector": {"matchLabels": {key: "set-1"}}, "policyTypes": ["Ingress"]}
    closing = parse_network_policy({"metadata": {"namespace": "shop", "name": "a"}, "spec": spec})
    call = edge(pod("web"), party(world.pods[PodKey("shop", "set-0")]))

    verdict = Judge(world, "n1", [closing.policy], []).decide(call)

    assert verdict[:3] == (False, True, True)
    assert not verdict.is_unchanged


def test_only_pods_of_the_check_beside_the_agents_are_hidden():
    call = edge(Party(Kind.POD, "shop", "check", labels=((CHECK_LABEL, "x"),)), pod("db"))

    assert [call.is_check_in(each) for each in ("shop", "kube-system", "")] == [True, False, False]


def outside(number, domain):
    return Party(Kind.OUTSIDE, address=f"198.18.{number >> 8}.{number & 255}", domain=domain)


def test_name_with_ever_new_addresses_keeps_its_name_and_leaves_room():
    ledger, summed = Ledger(), edge(pod("web"), Party(Kind.OTHER, domain="cdn.example"))
    for number in range(5000):
        ledger.add(edge(pod("web"), outside(number, "cdn.example")), Counts(answered=1))

    others = edge(pod("web"), outside(1, "git.example")), edge(*next(iter(ledger.edges))[:2], 22)
    for each in others:
        ledger.add(each, Counts(answered=1))

    assert len(ledger.edges) == edges.MOST_OF_NAME + 3
    assert ledger.edges.keys() >= set(others)
    total = Period()
    total.add(files.decode(files.encode(Period(ledger)))[0], ["shop"])
    assert total.ledger.edges == ledger.edges
    assert total.ledger.edges[summed].answered == 5000 - edges.MOST_OF_NAME
    assert not summed.may_concern(["other"])


def test_scan_of_addresses_takes_no_name_and_names_have_a_limit():
    ledger = Ledger()
    for domain in ("", "n{}.example"):
        for number in range(5000):
            ledger.add(edge(pod("web"), outside(number, domain.format(number))), Counts(answered=1))

    assert edge(pod("web"), Party(Kind.OTHER, domain="n0.example")) in ledger.edges
    assert len(ledger.edges) == 2 * edges.MOST_ANSWERED + 1
    assert sum(each.answered for each in ledger.edges.values()) == 10_000


def test_edges_are_judged_by_their_names_for_a_policy_that_is_not_enforced(enforcement):
    judge = Judge(enforcement.world, "n1", [policy("web", ["*.example.org"])])

    def verdict(destination):
        decision = judge.decide(edge(pod("web"), destination, 443))
        return decision and decision.allowed

    names = "git.example.org", "git.example.com", ""
    assert [verdict(outside(1, each)) for each in names] == [True, False, False]
    assert [verdict(Party(Kind.OTHER, domain=each)) for each in names] == [True, None, None]
