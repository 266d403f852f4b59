"""What the started services have met: other hosts that refuse this one, and values not in use."""

from __future__ import annotations

import time
from collections.abc import Mapping

from weave.gossip.v1 import gossip_pb2
from weave_cli.console import terminal, text
from weave_cli.console.failure import Failure
from weave_cli.diagnosis import mismatches
from weave_cli.diagnosis.mismatches import Mismatch
from weave_cli.launch import checks
from weave_cli.sources.answers import Answers, ask
from weave_client import ANSWER_TIMEOUT_S, Node, errors_of
from weave_model.prefix import Prefix, overlap

# For a dial that is under way. One to a host that is not launched yet usually fails at once.
_ANSWERS_S = 3.0


def report(node: Node, variables: Mapping[str, str]) -> None:
    """Prints the refusals. Raises Failure if no other host fits, or the range is not in use."""
    deadline = time.monotonic() + _ANSWERS_S
    while _is_under_way(answers := _ask(node)) and time.monotonic() < deadline:
        time.sleep(0.2)
    ranges = checks.ranges(variables)
    used = {Prefix.parse(each.universe) for each in answers.ipam.families} if answers.ipam else ()
    if answers.ipam and used and used != set(ranges):
        raise Failure(f"the services run, but not with this range: {answers.ipam.reason}")
    found = _find(answers)
    if answers.gossip:
        found += _without_common_range(node, ranges, {each.peer for each in found})
    peers = answers.gossip.peers if answers.gossip else ()
    reached = {each.name for each in peers if each.reachable} - {each.peer for each in found}
    if len(reached) < 2 and any(not each.is_inbound for each in found):
        lines = ["this host has not joined the others:", *(each.text for each in found)]
        advice = "Its services keep trying. Launch again with the right options, here or there."
        raise Failure("\n  ".join([*lines, advice]))
    for each in found:
        terminal.warn(f"WARNING: {each.text}")


def met(node: Node) -> list[str]:
    """The refusals so far."""
    return [each.text for each in _find(_ask(node))]


def _ask(node: Node) -> Answers:
    return ask(node, "gossip", "ipam", "router", brief=("gossip", "ipam"))


def _find(answers: Answers) -> list[Mismatch]:
    finders = mismatches.of_ranges, mismatches.of_links, mismatches.of_modes
    return [each for find in finders for each in find(answers)]


def _is_under_way(answers: Answers) -> bool:
    """Whether a first dial has no result yet, or the mode of a linked peer is not known."""
    if not (answers.gossip and answers.router):
        return False
    told = {path.peer for path in answers.router.paths if path.peer_encryption}
    return any(
        each.state != gossip_pb2.CONNECTION_STATE_FAILED and each.peer not in told
        for each in answers.gossip.connections
    )


def _without_common_range(node: Node, ranges: list[Prefix], known: set[str]) -> list[Mismatch]:
    """gossip compares only ranges of the same family, so that a mesh can gain or lose one."""
    found = []
    with errors_of("gossip"):
        events = node.gossip.WatchPeers(gossip_pb2.WatchPeersRequest(), timeout=ANSWER_TIMEOUT_S)
        for event in events:
            if event.HasField("synced"):
                break
            peer = event.peer
            try:
                theirs = [Prefix.parse(each) for each in peer.universes]
            except ValueError:
                continue
            if peer.reachable and theirs and not overlap(ranges, theirs) and peer.name not in known:
                name, shown = text.peer(peer.name, peer.nickname), " ".join(map(str, theirs))
                found.append(Mismatch(peer.name, f"{name} has another address range: {shown}"))
        events.cancel()
    return found
