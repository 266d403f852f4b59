"""`weave why` with a group. tests/lab/multicast has policies and `weave status`."""

from __future__ import annotations

import pytest

from cli.tests.command import Weave
from cli.tests.why_node import DB, WEB
from weave.router.v1.router_pb2 import ListGroupsResponse as Listed
from weave_client.testing.answers import N2
from weave_client.testing.node import FakeNode


@pytest.mark.parametrize(
    ("question", "status", "text"),
    [
        ("shop/web 239.1.1.1 5000", 0, f"shop/db ({DB}) is a member"),
        ("shop/web 239.1.1.1", 0, "packets reach n2 by the vxlan path"),
        ("shop/web 239.1.1.2", 1, "no other pod has joined 239.1.1.2"),
        ("outside 239.1.1.1", 1, "only pods can send to groups"),
        ("shop/web 239.1.1.1 80/TCP", 2, "use UDP"),
        ("shop/web ff15::1", 2, "no address family in common"),
        ("shop/web 239.1.1.1 --live", 2, "leave it out"),
    ],
)
def test_why_takes_a_group(
    pods: FakeNode, weave: Weave, question: str, status: int, text: str
) -> None:
    group = Listed.Group(address="239.1.1.1", members=[WEB, DB], peers=[N2])
    pods.answers["router", "ListGroups"] = Listed(groups=[group], address="10.32.0.9")

    done = weave("why", *question.split())

    assert (done.status, text in done.out + done.err) == (status, True)


def test_why_says_that_multicast_is_off(pods: FakeNode, weave: Weave) -> None:
    pods.answers["router", "ListGroups"] = Listed(off="turned off")

    assert "fails: this node carries no multicast" in weave("why", "shop/web", "239.1.1.1").out
