"""The first policy with domain names knows the lookups that a recorded pod has made before."""

import socket
import time

import pytest

from tests.lab import chart_values
from tests.lab.domain_names.domains import (
    PORT,
    connects,
    echoes,
    is_closed,
    look_up,
    open_socket,
    site_with_resolvers,
)
from tests.lab.record.test_outside_names import edges
from tests.lab.record.test_record import turn
from tests.waiting import wait_until

pytestmark = [pytest.mark.lab, pytest.mark.long]


def test_connections_go_on_and_only_current_answers_for_listed_names_open():
    variables = chart_values.VARIABLES | {"WEAVE_NAME_GRACE": "1s"}
    with site_with_resolvers("t-rec-first", chart_values.put, **variables) as site:
        turn(site.cluster, "default")
        pod = site.add_pod("caller")
        named = site.name(), site.name(ttl_s=0), site.name(ttl_s=0), site.name("example.com")
        current, in_use, expired, unlisted = (addresses[0] for _, addresses in named)
        for asked, _ in named:
            look_up(pod, asked)
        with open_socket(pod, in_use, socket.SOCK_STREAM) as running:
            running.connect((in_use, PORT))
            edges(site)
            # npc has read the answers. Now their grace ends.
            time.sleep(1)

            site.allow("caller", ["*.example.org"])

            wait_until(lambda: is_closed(pod, unlisted))
            assert (connects(pod, current), is_closed(pod, expired)) == (True, True)
            assert echoes(running)

        site.allow("caller", ["*.example.org", "*.example.com"], method="PUT")

        wait_until(lambda: connects(pod, unlisted))
