"""A policy allows domain names. The tests with real resolvers and clients are elsewhere."""

import contextlib
import json
import socket

import pytest

from tests.lab import domains
from tests.lab.domains import (
    CACHE,
    PORT,
    SERVICE,
    SERVICE6,
    UNLISTED,
    echoes,
    is_closed,
    look_up,
    open_socket,
    opens,
)
from tests.lab.spaces import host
from tests.waiting import wait_until

pytestmark = [pytest.mark.lab, pytest.mark.nightly]

NAMES = ["example.org", "*.example.org", "*.svc.cluster.local"]


@pytest.fixture(scope="module")
def site():
    variables = {
        "WEAVE_NAME_GRACE": "1s",
        "WEAVE_FAST_PATH": "auto",
        "WEAVE_FAST_PATH_DELAY": "10ms",
    }
    with domains.site_with_resolvers("t-domains", **variables) as made:
        made.allow("job", NAMES)
        yield made


@pytest.fixture(scope="module")
def job(site):
    pod = site.add_pod("job")
    for resolver in (SERVICE, SERVICE6):
        wait_until(lambda: is_answered(site, pod, resolver))  # noqa: B023
    return pod


def is_answered(site, pod, resolver):
    with contextlib.suppress(OSError):
        return look_up(pod, site.name("other.test")[0], resolver)
    return False


@contextlib.contextmanager
def restarted(site, **variables):
    site.restart_npc(**variables)
    try:
        yield
    finally:
        site.restart_npc()


@contextlib.contextmanager
def download(pod, address):
    with open_socket(pod, address, socket.SOCK_STREAM) as made:
        made.connect((address, PORT))
        assert echoes(made)
        yield made


@pytest.mark.parametrize("tcp", [False, True], ids=["udp", "tcp"])
@pytest.mark.parametrize("resolver", [SERVICE, SERVICE6, CACHE])
@pytest.mark.parametrize("version", [4, 6])
@pytest.mark.parametrize("addresses", [1, 150])
def test_first_packet_after_the_answer_passes(site, job, resolver, tcp, version, addresses):
    names = [site.name(version=version, addresses=addresses) for _ in range(3)]
    assert is_closed(job, names[0][1][-1])

    assert [opens(job, each, resolver, tcp=tcp) for each in names] == [True] * 3


def test_table_needs_no_repair_and_nft_lists_it(site, job):
    assert opens(job, site.name())
    assert opens(job, site.name("a" * 60 + "." + "b" * 60 + ".example.org", version=6))

    assert "has all policy rules" in site.weave("policy", "verify")
    assert "repaired" not in site.node.log("npc")
    assert '"open n' in site.table()
    assert json.loads(host(site.node).run("nft", "-j", "list", "ruleset"))


def test_other_names_and_other_resolvers_open_nothing(site, job):
    for named, resolver in ((site.name("other.test"), SERVICE), (site.name(), UNLISTED)):
        assert look_up(job, named[0], resolver)
        assert is_closed(job, named[1][0])
