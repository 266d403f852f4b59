"""All that can happen to encryption between two nodes, in every order."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace

import pytest

from weave_router.core.encryption import Mode, Offer, Stage, stage

MODES = list(Mode)


@dataclass(frozen=True)
class End:
    """One node. `known` is the other node's document as it has arrived here. The device keeps its
    key."""

    mode: Mode = Mode.OFF
    # The number of the device's key, new after each boot; 0: there is no device.
    key: int = 0
    stage: Stage = Stage.LISTEN
    is_answered: bool = False
    known: Offer | None = None
    # False: the router has read no document since it started.
    has_read: bool = False

    def decided(self) -> End:
        """The node after its router has decided again."""
        following = stage(
            self.mode,
            self.known if self.has_read else None,
            self.stage,
            has_device=self.key > 0,
            is_answered=self.is_answered,
        )
        return replace(self, stage=following)

    def document(self) -> Offer:
        return Offer(self.mode, bytes([self.key]) if self.key else b"")


World = tuple[End, End]


def has_session(near: End, far: End) -> bool:
    """Can the two devices open a session? Each must know the key that the other one has now."""
    return all(
        end.key and end.known is not None and end.known.key == other.document().key
        for end, other in ((near, far), (far, near))
    )


def passes(near: End, far: End) -> bool:
    """Does a packet from the near node arrive?"""
    if near.stage is Stage.HOLD:
        return False
    return has_session(near, far) if near.stage.is_encrypted else far.stage is not Stage.REFUSE


def pairs(world: World) -> Iterator[tuple[End, End]]:
    yield world
    yield world[1], world[0]


def with_end(world: World, index: int, end: End) -> World:
    return (end.decided(), world[1]) if index == 0 else (world[0], end.decided())


def is_next(world: World, mode: Mode) -> bool:
    """Would an operator who follows the documentation choose this mode now?"""
    if any(abs(MODES.index(mode) - MODES.index(end.mode)) > 1 for end in world):
        return False
    return mode is not Mode.ON or all(end.stage.is_encrypted for end in world)


def events(world: World, *, keys: int) -> Iterator[World]:
    """Each state that can follow. `keys`: how many devices a node has in its life."""
    for index in (0, 1):
        near, far = world[index], world[1 - index]
        for mode in MODES:
            # As in `next_mode`.
            waits = mode is Mode.OFF and near.known is not None and near.known.mode is Mode.ON
            if is_next(world, mode) and not waits:
                key = near.key or int(mode is not Mode.OFF)
                yield with_end(world, index, replace(near, mode=mode, key=key))
        # The document arrives, a probe is answered or lost, the router starts again.
        yield with_end(world, index, replace(near, known=far.document(), has_read=True))
        yield with_end(world, index, replace(near, is_answered=has_session(near, far)))
        yield with_end(world, index, replace(near, is_answered=False))
        # The forwarding entry tells whether packets were encrypted.
        stage_found = Stage.SEND if near.stage.is_encrypted else Stage.LISTEN
        yield with_end(
            world, index, replace(near, stage=stage_found, is_answered=False, has_read=False)
        )
        if 0 < near.key < keys:
            rebooted = End(near.mode, near.key + 1 if near.mode is not Mode.OFF else 0)
            yield with_end(world, index, rebooted)


def reachable(*, keys: int) -> set[World]:
    """All states that any order of events leads to."""
    seen, waiting = {(End(), End())}, [(End(), End())]
    while waiting:
        for following in events(waiting.pop(), keys=keys):
            if following not in seen:
                seen.add(following)
                waiting.append(following)
    return seen


def calm(world: World) -> World:
    """The world after all documents and probes have arrived."""
    for _ in range(3):
        for index in (0, 1):
            known = replace(world[index], known=world[1 - index].document(), has_read=True)
            world = with_end(world, index, known)
        for index in (0, 1):
            answered = has_session(world[index], world[1 - index])
            world = with_end(world, index, replace(world[index], is_answered=answered))
    return world


@pytest.fixture(scope="module")
def worlds() -> set[World]:
    return reachable(keys=2)


def test_unencrypted_packet_never_leaves_a_node_that_is_on(worlds: set[World]) -> None:
    strict = [end for world in worlds for end in world if end.mode is Mode.ON]

    assert strict
    assert {end.stage for end in strict} == {Stage.REFUSE}


def test_no_packet_is_lost_in_any_order_of_events() -> None:
    """A reboot is the exception, because its pods end with it."""
    for world in reachable(keys=1):
        assert all(passes(near, far) for near, far in pairs(world)), world


@pytest.mark.slow
def test_packets_pass_again_after_any_order_of_events(worlds: set[World]) -> None:
    for world in map(calm, worlds):
        if {end.mode for end in world} == {Mode.ON, Mode.OFF}:
            continue
        for near, far in pairs(world):
            assert passes(near, far), world
            assert near.stage.is_encrypted is (Mode.OFF not in (near.mode, far.mode)), world


def test_lost_probes_do_not_bring_unencrypted_packets_back(worlds: set[World]) -> None:
    offer = Offer(Mode.PERMISSIVE, b"key")

    after = stage(Mode.PERMISSIVE, offer, Stage.SEND, has_device=True, is_answered=False)

    assert after is Stage.SEND
