"""What the tests of multicast have in common."""

from __future__ import annotations

import contextlib
import itertools
import os
from collections.abc import Iterator, Sequence

from tests.lab.encryption.encrypted_lab import router_of
from weave.router.v1 import router_pb2
from weave_lab import Node, Pod
from weave_lab.groups import BROADCAST, PORT, GroupSocket

DUAL_STACK = {"IPALLOC_RANGE": "10.32.0.0/12,fd00:32::/64"}
_NUMBERS = itertools.count(100)
# Some fill a packet of one family, with or without room for encryption.
SIZES = (1, 200, 1340, 1362, 1402, 1422, 8000, 65507)


def new_groups() -> tuple[str, ...]:
    """One of each kind. In a used group, a former leave could arrive after the first datagram."""
    number = next(_NUMBERS)
    return f"239.1.1.{number}", f"224.0.0.{number}", BROADCAST, f"ff15::{number}", f"ff02::{number}"


@contextlib.contextmanager
def joined(group: str, pods: Sequence[Pod | Node], port: int = PORT) -> Iterator[list[GroupSocket]]:
    with contextlib.ExitStack() as stack:
        members = [stack.enter_context(GroupSocket(pod, group, port)) for pod in pods]
        for member in members:
            member.subscribe()
        yield members


def assert_heard_once(members: Sequence[GroupSocket], sent: Sequence[bytes]) -> None:
    for member in members:
        got = member.collect(sent)
        assert (len(got), set(got) == set(sent)) == (len(sent), True), (member.target, len(sent[0]))


def assert_delivery(sender: GroupSocket, members: Sequence[GroupSocket]) -> None:
    """Each member gets a datagram of each size exactly once."""
    sender.reach(members)
    for datagram in map(os.urandom, (*SIZES, 2)):
        sender.say(datagram)
        assert_heard_once(members, [datagram])


def assert_groups_work(source: Pod, pods: Sequence[Pod], groups: Sequence[str] = ()) -> None:
    for group in groups or new_groups():
        with GroupSocket(source, group) as sender, joined(group, pods) as members:
            assert_delivery(sender, members)


def listed(node: Node) -> dict[str, tuple[int, int]]:
    """For each group: the number of members on this node, and of other nodes with members."""
    with router_of(node) as router:
        answer = router.ListGroups(router_pb2.ListGroupsRequest(), wait_for_ready=True, timeout=30)
    return {group.address: (len(group.members), len(group.peers)) for group in answer.groups}


def shell(place: Node | Pod, command: str) -> str:
    done = place.exec(["sh", "-ec", command])
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def has_objects(node: Node) -> bool:
    return "weave-groups" in shell(node, "ip link; nft list tables")
