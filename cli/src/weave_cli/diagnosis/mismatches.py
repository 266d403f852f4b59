"""Other hosts whose secret, range or mode of encryption does not fit this one's."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from weave.router.v1 import documents_pb2
from weave_cli.console import text
from weave_cli.sources.answers import Answers, nicknames_of

# ipam's reason for the quarantine of such a document, in the words of Weave Net.
_OTHER_RANGE = "Incompatible IP allocation ranges"
_OFF, _ON = documents_pb2.ENCRYPTION_OFF, documents_pb2.ENCRYPTION_ON


class Mismatch(NamedTuple):
    """`peer` is empty without a link. `is_inbound`: any machine can cause it, by dialling."""

    peer: str
    text: str
    is_inbound: bool = False


def of_links(answers: Answers) -> Iterator[Mismatch]:
    """The hosts with which no link came up."""
    for each in answers.gossip.connections if answers.gossip else ():
        if each.settings_differ:
            said = text.printable(f"no link to {each.address}: {each.last_error}")
            yield Mismatch("", said, is_inbound=not each.outbound)


def of_ranges(answers: Answers) -> Iterator[Mismatch]:
    """The peers with another range. They have a link if one side has not named its range."""
    documents = answers.gossip.quarantined if answers.gossip else ()
    reasons = {each.writer: each.reason for each in documents if _OTHER_RANGE in each.reason}
    nicknames = nicknames_of(answers)
    for peer, reason in reasons.items():
        name = text.peer(peer, nicknames.get(peer, ""))
        yield Mismatch(peer, f"{name} has another address range: {text.printable(reason)}")


def of_modes(answers: Answers) -> Iterator[Mismatch]:
    """The reachable peers with which no packets pass, because only one side encrypts."""
    if not (answers.router and answers.gossip):
        return
    own = answers.router.chosen_encryption
    nicknames = {each.name: each.nickname for each in answers.gossip.peers if each.reachable}
    for path in answers.router.paths:
        is_exempt = path.trusted or path.peer not in nicknames
        if {own, path.peer_encryption} == {_OFF, _ON} and not is_exempt:
            here, there = ("on", "off") if own == _ON else ("off", "on")
            name = text.peer(path.peer, nicknames[path.peer])
            yield Mismatch(path.peer, f"encryption is `{here}` here, but `{there}` on {name}")
