"""Names and egress addresses while values change, npc restarts and clients keep addresses."""

import contextlib
import socket
import threading
import time

import pytest

from tests.lab import chart_values
from tests.lab.domain_names import domains
from tests.lab.domain_names.domains import (
    SERVICE,
    UNLISTED,
    connects,
    is_closed,
    look_up,
    opens,
    response,
)
from tests.lab.egress import egress_lab
from tests.lab.egress.egress_lab import FIRST, SECOND, SERVER, both, hold, wait_for
from tests.lab.spaces import host
from tests.waiting import wait_until

pytestmark = [pytest.mark.lab, pytest.mark.long]

GRACE_S = 4
PAY = f"default/pay-*={'+'.join(FIRST)}"
SHOP = f"default/shop-*={'+'.join(SECOND)}"


@pytest.fixture(scope="module")
def site():
    variables = chart_values.VARIABLES | {
        "WEAVE_NAME_GRACE": f"{GRACE_S}s",
        "WEAVE_STAGING": "false",
    }
    with domains.site_with_resolvers("t-daily", chart_values.put, **variables) as made:
        made.allow("job", ["*.example.org"])
        yield made


@pytest.fixture(scope="module")
def job(site):
    pod = site.add_pod("job")

    def works():
        with contextlib.suppress(OSError):
            return opens(pod, site.name())
        return False

    wait_until(works)
    return pod


@pytest.fixture(scope="module")
def lab(site):
    made = site.cluster.lab
    with egress_lab.outside(made):
        hold(made.node("n2"), FIRST)
        hold(made.node("n2"), SECOND)
        yield made


def test_address_stays_open_while_it_is_in_use_and_its_name_has_it(site, job):
    names = [site.name(version=version, ttl_s=1) for version in (4, 6, 4, 6)]
    *used, [unused] = (addresses for _, addresses in names)
    *kept, [lost] = used
    for asked, _ in names:
        look_up(job, asked)
    assert connects(job, unused)
    del site.servers.answers[names[2][0][2:]]
    end = time.monotonic() + 2 * GRACE_S

    def uses_all():
        assert all(connects(job, each) for [each] in kept)
        return is_closed(job, lost) and time.monotonic() > end

    wait_until(uses_all)

    assert is_closed(job, unused)
    said = site.weave("why", f"default/{job.name}", lost, "443")
    assert f"{lost} was an address of n" in said
    assert "UTC, because the name no longer had it" in " ".join(said.split())


def test_restart_keeps_the_times_and_npc_asks_for_what_it_has_missed(site, job):
    short, over, missed, missed6 = (
        site.name(ttl_s=4),
        site.name(ttl_s=0),
        site.name(f"{'long-' * 7}.example.org".replace("-.", ".")),
        site.name(version=6),
    )
    forbidden = site.name("other.test")
    look_up(job, over[0])
    wait_until(lambda: '"expired n' in site.table() and is_closed_quietly(site, over))
    look_up(job, short[0])

    site.node.kill("npc")
    # Its lease still lasts, so the kernel itself lets these answers pass.
    wait_until(lambda: not host(site.node).run("cat", "/proc/net/netfilter/nfnetlink_queue"))
    for asked, _ in (missed, missed6, forbidden):
        assert look_up(job, asked)
    site.start_npc()

    wait_until(lambda: all(connects(job, each) for _, [each] in (missed, missed6)))
    assert is_closed(job, forbidden[1][0])
    assert is_closed(job, over[1][0])
    assert "because its time was over" in site.weave(
        "policy", "explain", f"default/{job.name}", over[1][0], "443"
    )
    wait_until(lambda: is_closed_quietly(site, short))
    assert "expires" not in host(site.node).run("nft", "list set inet weave-npc answers-unread")


def is_closed_quietly(site, named):
    """A connection would be a use."""
    lines = site.table().splitlines()
    return not any(f" {named[1][0]} . " in line and '"open' in line for line in lines)


def test_resolvers_and_staging_change_without_a_restart(site, job):
    lab, npc = site.cluster.lab, site.node.service_process("npc").pid
    site.allow("staged", ["*.example.org"], is_staged=True)
    pod, address = site.add_pod("staged"), site.address()
    wait_until(lambda: is_closed(pod, address))

    chart_values.put(lab, nameServers=UNLISTED, staging="admin")

    wait_until(lambda: connects(pod, address) and opens(job, site.name(), UNLISTED))
    assert not opens(job, site.name(), SERVICE)
    chart_values.put(lab)
    wait_until(lambda: is_closed(pod, address) and opens(job, site.name()))
    assert site.node.service_process("npc").pid == npc


def test_listed_name_behind_an_external_name_service_opens(site, job):
    name, address = "ext.default.svc.cluster.local.", site.address()
    records = f"{name} 30 IN CNAME h.example.org.", f"h.example.org. 30 IN A {address}"

    assert opens(job, (site.publish(name, response(name, *records)), [address]))


@contextlib.contextmanager
def steadily(pod, wanted):
    """New and held connections in both families. Yields the wrong results."""
    wrong, is_over = [], threading.Event()

    def call(held):
        while not is_over.wait(0.005):
            found = both(pod, 5), tuple(map(egress_lab.ask, held))
            wrong.extend(each for each in found if each != wanted)

    with contextlib.ExitStack() as stack:
        held = [
            stack.enter_context(egress_lab.socket_in(pod, each, socket.SOCK_DGRAM, 5))
            for each in SERVER
        ]
        for line, address in zip(held, SERVER, strict=True):
            line.connect((address, egress_lab.PORT))
        thread = threading.Thread(target=call, args=(held,))
        thread.start()
        try:
            yield wrong
        finally:
            is_over.set()
            thread.join()


def test_entries_come_and_go_and_other_pods_notice_nothing(site, lab):
    pay, shop = (site.add_pod(app) for app in ("pay", "shop"))
    own, routers = both(shop), [node.service_process("router").pid for node in lab.nodes()]
    chart_values.put(lab, egress=PAY)
    wait_for(pay, FIRST)

    with steadily(pay, FIRST) as wrong:
        chart_values.put(lab, egress=f"{SHOP},{PAY}")
        wait_for(shop, SECOND)
        chart_values.put(lab, egress=PAY)
        wait_for(shop, own)

    assert wrong == []
    assert [node.service_process("router").pid for node in lab.nodes()] == routers
    chart_values.put(lab)
    wait_for(pay, own)
    wait_until(lambda: "egress" not in host(site.node).run("nft", "list table inet weave"))


def test_wrong_or_deleted_value_keeps_the_last_good_one_over_a_restart(site, lab):
    pod = site.add_pod("pay")
    chart_values.put(lab, egress=PAY)
    wait_for(pod, FIRST)

    chart_values.put(lab, egress="default=10.32.0.9")
    wait_until(lambda: "10.32.0.9 is inside the address range of pods" in site.weave("status"))
    chart_values.delete(lab)
    for name in ("router", "gossip"):
        site.node.stop(name)
    (site.node.layout.run_dir / "gossip/settings-1.json").unlink()
    site.node.start()
    site.node.wait_ready()

    wait_until(lambda: "weave-net-settings: it does not exist" in site.weave("status"))
    wait_for(site.add_pod("pay"), FIRST)
    chart_values.put(lab)


def test_status_tells_that_unread_answers_did_not_fit(site, job):
    keys = ", ".join(f"{number} . 0 . 0 . 0" for number in range(8192))
    added = site.node.exec(
        ["nft", "-f", "-"], stdin=f"add element inet weave-npc answers-unread {{ {keys} }}"
    )
    assert added.returncode == 0, added.stderr

    wait_until(lambda: "could not ask for their names" in " ".join(site.weave("status").split()))
