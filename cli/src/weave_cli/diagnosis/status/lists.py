"""`weave status connections`, `peers`, `targets`, `paths` and `ipam`: lists with one line for each
item, in the layout of Weave Net."""

from __future__ import annotations

from collections.abc import Mapping

from weave.gossip.v1 import gossip_pb2
from weave.ipam.v1 import ipam_pb2
from weave_cli.console import text
from weave_cli.diagnosis import mismatches
from weave_cli.diagnosis.states import (
    BEHIND_NAT,
    LIVE,
    is_relayed,
    link_state,
    path_kind,
    takes_spare_port,
)
from weave_cli.sources.answers import Answers, nicknames_of, paths_of
from weave_client import Path


def connections(answers: Answers) -> str:
    """One line for each mesh connection, with the packet path to that peer."""
    if answers.gossip is None:
        return answers.problems["gossip"]
    paths = {path.peer: path for path in paths_of(answers)}
    nicknames = nicknames_of(answers)
    lines = [f"problem: {each.text}" for each in mismatches.of_ranges(answers)]
    lines += [
        f"{'->' if connection.outbound else '<-'} {connection.address:<21} "
        f"{link_state(connection, paths.get(connection.peer)):<11} "
        f"{_connection_info(connection, paths.get(connection.peer), nicknames)}"
        for connection in answers.gossip.connections
    ]
    if answers.router is None:
        lines.append(f"paths are unknown: {answers.problems['router']}")
    return "\n".join(line.rstrip() for line in lines)


def peers(answers: Answers) -> str:
    """Each peer with the links that it publishes."""
    if answers.gossip is None:
        return answers.problems["gossip"]
    lines = []
    for peer in answers.gossip.peers:
        lines.append(_peer_line(peer))
        for link in peer.links:
            arrow = "->" if link.outbound else "<-"
            name = text.peer(link.peer, link.nickname)
            state = "established" if link.established else "pending"
            lines.append(f"   {arrow} {link.address:<21} {name:<37} {state}")
    return "\n".join(lines)


def targets(answers: Answers) -> str:
    """The addresses that this peer connects to, one per line."""
    if answers.gossip is None:
        return answers.problems["gossip"]
    return "\n".join(answers.gossip.targets)


def paths(answers: Answers) -> str:
    """The packet path to each peer, also to those without a mesh connection."""
    if answers.router is None:
        return answers.problems["router"]
    nicknames = nicknames_of(answers)
    return "\n".join(
        f"{text.peer(path.peer, nicknames.get(path.peer, '')):<37} {path.label:<6} "
        f"{' '.join(_path_attributes(path, nicknames))}".rstrip()
        for path in paths_of(answers)
    )


def ipam(answers: Answers) -> str:
    """Each peer's share of the pod range. This peer comes first."""
    if answers.ipam is None:
        return answers.problems["ipam"]
    lines = []
    for family in answers.ipam.families:
        if len(answers.ipam.families) > 1:
            lines.append(f"{family.universe}:")
        if not family.shares:
            lines.append(family.status)
        shares = sorted(family.shares, key=lambda share: (not share.self, share.peer))
        lines += [_share_line(share, family.active) for share in shares]
        lines += [f"waiting: {pending}" for pending in family.pending]
        lines += [f"problem: {conflict}" for conflict in family.conflicts]
        lines += [f"warning: {family.scarcity}"] if family.scarcity else []
    if answers.ipam.reason not in ("", *lines):
        lines.append(f"problem: {answers.ipam.reason}")
    return "\n".join(lines)


def _connection_info(
    connection: gossip_pb2.Connection,
    path: Path | None,
    nicknames: Mapping[str, str],
) -> str:
    name = text.peer(connection.peer, connection.nickname) if connection.peer else ""
    if connection.state in LIVE:
        attributes = _path_attributes(path, nicknames) if path else []
        if connection.rtt_s and path is None:
            attributes.append(f"rtt={text.rtt(connection.rtt_s)}")
        attributes.append(f"mesh={_encrypted(connection.encrypted)}")
        # As in Weave Net, this word is about packets of pods.
        pods = f"{_encrypted(path.is_encrypted):<11} " if path else ""
        return " ".join([f"{pods}{path_kind(path):<6} {name}", *attributes])
    if path and is_relayed(connection, path):
        start = f"{_encrypted(path.is_encrypted):<11} {path.label:<6} {name}"
        return " ".join([start, *_path_attributes(path, nicknames)])
    if not connection.last_error:
        return name
    if connection.next_try_unix_s < 0:
        return f"{connection.last_error}, retry: never"
    if connection.next_try_unix_s:
        return f"{connection.last_error}, retry: {text.moment(connection.next_try_unix_s)}"
    return connection.last_error


def _path_attributes(path: Path, nicknames: Mapping[str, str]) -> list[str]:
    reasons = [f"({each})" for each in (path.fault, path.not_encrypted_reason) if each]
    if path.state == "failed":
        return reasons
    attributes = [f"mtu={path.mtu}"] if path.mtu else []
    if takes_spare_port(path):
        attributes.append(f"port={path.udp_port}")
    if path.round_trip:
        attributes.append(f"rtt={text.rtt(path.round_trip.total_seconds())}")
    if path.loss_percent:
        attributes.append(f"loss={path.loss_percent}%")
    if path.via:
        attributes.append(f"via={text.peer(path.via, nicknames.get(path.via, ''))}")
    if path.is_nat_relay:
        attributes.append(f"({BEHIND_NAT})")
    if path.is_trusted:
        attributes.append("(trusted subnet)")
    return attributes + reasons


def _share_line(share: ipam_pb2.GetStatusResponse.Share, active: int) -> str:
    name = text.peer(share.peer, share.nickname)
    line = f"{name:<37} {share.addresses:>8} IPs ({share.fraction * 100:04.1f}% of total)"
    if share.self:
        return f"{line} ({active} active)"
    return line if share.reachable else f"{line} - unreachable!"


def _peer_line(peer: gossip_pb2.GetStatusResponse.PeerLinks) -> str:
    state = "" if peer.reachable else " - unreachable!"
    version = f" version={peer.software_version}" if peer.software_version else ""
    return f"{text.peer(peer.name, peer.nickname)}{state}{version}"


def _encrypted(is_encrypted: bool) -> str:
    return "encrypted" if is_encrypted else "unencrypted"
