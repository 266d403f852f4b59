"""Turns the status of a node into log lines, each once until it changes. No I/O."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from weave.gossip.v1 import gossip_pb2
from weave.ipam.v1 import ipam_pb2
from weave.router.v1 import documents_pb2, router_pb2
from weave_cli.console import text
from weave_cli.diagnosis.states import BEHIND_NAT, LIVE, is_relayed, path_state, takes_spare_port
from weave_cli.sources.answers import Answers, nicknames_of, paths_of
from weave_client import Path, read_path
from weave_model.problem import Problem, Severity


class Line(NamedTuple):
    """One line of the log."""

    text: str
    is_warning: bool = False


class Story:
    """Remembers what the log has said. A service without an answer changes nothing of its part."""

    def __init__(self) -> None:
        self._told: dict[str, set[Line]] = {}
        self._nicknames: Mapping[str, str] = {}

    def news(
        self, answers: Answers, why_not_ready: str, problems: Sequence[Problem] = ()
    ) -> list[Line]:
        """The lines to log now."""
        self._nicknames = nicknames_of(answers) or self._nicknames
        parts: dict[str, list[Line]] = {}
        if answers.gossip is not None:
            parts["mesh"] = list(_mesh(answers.gossip, paths_of(answers)))
        if answers.ipam is not None:
            parts["ranges"] = list(_ranges(answers.ipam))
        if answers.router is not None:
            parts["paths"] = list(_data_path(answers.router, self._nicknames))
        parts["problems"] = [
            Line(f"problem: {text.printable(str(each))}", each.severity is not Severity.WAITING)
            for each in problems
        ]
        verdict = f"not ready: {why_not_ready}" if why_not_ready else "ready: pods can be added"
        parts["verdict"] = [Line(verdict, bool(why_not_ready))]
        told = self._told
        self._told = told | {part: set(lines) for part, lines in parts.items()}
        return [line for part in parts for line in parts[part] if line not in told.get(part, ())]


def _mesh(gossip: gossip_pb2.GetStatusResponse, paths: Sequence[Path]) -> Iterator[Line]:
    yield Line(f"Our name is {text.peer(gossip.name, gossip.nickname)}")
    yield Line(f"Links between peers are {'encrypted' if gossip.encrypted else 'unencrypted'}")
    others = [peer for peer in gossip.peers if peer.name != gossip.name]
    yield Line(f"Other peers: {sum(peer.reachable for peer in others)} of {len(others)} reachable")
    by_peer = {path.peer: path for path in paths}
    for link in gossip.connections:
        if is_relayed(link, by_peer.get(link.peer)):
            yield Line(f"->[{link.address}] needs no mesh link: {BEHIND_NAT}")
        elif link.state not in LIVE and link.last_error:
            yield Line(f"->[{link.address}] no mesh link: {link.last_error}")


def _ranges(ipam: ipam_pb2.GetStatusResponse) -> Iterator[Line]:
    for family in ipam.families:
        yield Line(f"Pods get addresses from the range {family.universe}")


def _data_path(
    router: router_pb2.GetStatusResponse, nicknames: Mapping[str, str]
) -> Iterator[Line]:
    mode = documents_pb2.Encryption.Name(router.encryption).removeprefix("ENCRYPTION_").lower()
    yield Line(f"Encryption of pod traffic: {mode}")
    if router.mtu:
        yield Line(f"MTU of pods: {router.mtu}")
    for path in map(read_path, router.paths):
        words = [
            f"->[{text.peer(path.peer, nicknames.get(path.peer, ''))}]: path {path.label}",
            path_state(path),
            "encrypted" if path.is_encrypted else "unencrypted",
            f"MTU {path.mtu}" if path.mtu else "",
            f"via {text.peer(path.via, nicknames.get(path.via, ''))}" if path.via else "",
            f"port {path.udp_port}" if takes_spare_port(path) else "",
            BEHIND_NAT if path.is_nat_relay else "",
            path.not_encrypted_reason,
        ]
        yield Line(", ".join(filter(None, words)))
