"""`weave report`: the state of all services as JSON, with the field names of Weave Net's report.

New fields are `Router.Paths`, `Router.DataPath`, `Egress`, `CNI`, `NPC`, `Failures`, `Problems` and
`ProblemList`. The report holds no secret, because the services put none into their answers.
"""

from __future__ import annotations

from typing import Any

import msgspec

from weave.cni.v1 import cni_pb2
from weave.gossip.v1 import gossip_pb2
from weave.ipam.v1 import ipam_pb2
from weave.npc.v1 import npc_pb2
from weave.router.v1 import router_pb2
from weave_cli.console import text
from weave_cli.diagnosis import egress
from weave_cli.diagnosis.problem_list import as_entry, problem_list
from weave_cli.diagnosis.states import LIVE, is_relayed, link_state, path_kind, path_state
from weave_cli.sources.answers import Answers, failures_of, stale_policies
from weave_client import Path, read_path
from weave_model.prefix import Prefix

Json = dict[str, Any]


def report(answers: Answers) -> Json:
    """The report as plain values. A service without an answer appears only in `Problems`."""
    families = list(answers.ipam.families) if answers.ipam else []
    result: Json = {
        "Ready": not answers.problems and bool(answers.cni and answers.cni.ready),
        "Version": answers.gossip.version if answers.gossip else "",
        "Router": _mesh(answers.gossip, answers.router) | _data_path(answers.router),
        # The first family has the name from Weave Net. A second one follows as IPAM6.
        "IPAM": _ipam(answers.ipam, families[0]) if answers.ipam and families else None,
    }
    if answers.ipam and len(families) > 1:
        result["IPAM6"] = _ipam(answers.ipam, families[1])
    if entries := egress.entries(answers):
        result["Egress"] = msgspec.to_builtins(entries)
    parts = {"router": answers.router, "npc": answers.npc}
    versions = {name: v for name, each in parts.items() if each and (v := each.settings_version)}
    result["SettingsVersions"] = versions or None
    result["CNI"] = _cni(answers.cni)
    result["NPC"] = _npc(answers.npc)
    result["Failures"] = [": ".join(each) for each in failures_of(answers)] or None
    result["Problems"] = dict(answers.problems)
    result["ProblemList"] = list(map(as_entry, problem_list(answers)))
    return {key: value for key, value in result.items() if value is not None}


def _mesh(
    gossip: gossip_pb2.GetStatusResponse | None, router: router_pb2.GetStatusResponse | None
) -> Json:
    if gossip is None:
        return {}
    paths = {path.peer: path for path in map(read_path, router.paths)} if router else {}
    return {
        "Protocol": "weave",
        "ProtocolMinVersion": gossip.min_protocol,
        "ProtocolMaxVersion": gossip.max_protocol,
        # As in Weave Net, this is about packets of pods.
        "Encryption": bool(paths) and all(path.is_encrypted for path in paths.values()),
        "MeshEncryption": gossip.encrypted,
        "TrustedSubnets": list(router.trusted_subnets) if router else [],
        "PeerDiscovery": gossip.discovery,
        "Name": gossip.name,
        "NickName": gossip.nickname,
        "Port": gossip.port,
        "Incarnation": gossip.incarnation,
        "Peers": [_peer(peer) for peer in gossip.peers],
        "Connections": [_connection(each, paths.get(each.peer)) for each in gossip.connections],
        "TerminationCount": gossip.terminated_connections,
        "ConnectionLimit": gossip.connection_limit,
        "Targets": list(gossip.targets),
        **({"SharedAddress": gossip.shared_address} if gossip.shared_address else {}),
        "Documents": gossip.documents,
        "Quarantined": [
            {
                "Topic": item.topic,
                "Writer": item.writer,
                "Key": item.key,
                "Incarnation": item.incarnation,
                "Version": item.version,
                "Reason": item.reason,
                "Since": text.moment(item.since_unix_s),
            }
            for item in gossip.quarantined
        ],
    }


def _peer(peer: gossip_pb2.GetStatusResponse.PeerLinks) -> Json:
    return {
        "Name": peer.name,
        "NickName": peer.nickname,
        "SoftwareVersion": peer.software_version,
        "Reachable": peer.reachable,
        "Incarnation": peer.incarnation,
        "UnderlayAddresses": list(peer.underlay_addresses),
        "Connections": [
            {
                "Name": link.peer,
                "NickName": link.nickname,
                "Address": link.address,
                "Outbound": link.outbound,
                "Established": link.established,
            }
            for link in peer.links
        ],
    }


def _connection(connection: gossip_pb2.Connection, path: Path | None) -> Json:
    is_live = connection.state in LIVE or is_relayed(connection, path)
    live = f"{path_kind(path)} {connection.peer}".strip()
    return {
        "Address": connection.address,
        "Outbound": connection.outbound,
        "State": link_state(connection, path),
        "Info": live if is_live or not connection.last_error else connection.last_error,
        "Attrs": {
            "name": path_kind(path),
            "encrypted": bool(path and path.is_encrypted),
            "mesh_encrypted": connection.encrypted,
            "mtu": path.mtu if path else 0,
            "rtt": connection.rtt_s,
        },
        "Peer": connection.peer,
        "NickName": connection.nickname,
        "LastError": connection.last_error,
        "NextTry": connection.next_try_unix_s,
    }


def _data_path(router: router_pb2.GetStatusResponse | None) -> Json:
    if router is None:
        return {}
    return {
        "DataPath": {
            "Ready": router.ready,
            "Reason": router.reason,
            "OverlayAddresses": list(router.overlay_addresses),
            "Exposed": router.exposed,
            "MTU": router.mtu,
            "Attachments": router.attachments,
            "Repairs": router.repairs,
            "BlockedBy": router.blocked_by,
            "Problems": [
                {"Kind": p.kind, "Text": p.text, "StopsPods": p.stops_pods} for p in router.problems
            ],
            "Drift": [
                {
                    "What": drift.what,
                    "Since": text.moment(drift.since_unix_s),
                    "Repaired": drift.repaired,
                }
                for drift in router.drift
            ],
            "FastPath": {
                "Reason": router.fast_path.reason,
                "Sent": router.fast_path.sent,
                "Received": router.fast_path.received,
                "Local": router.fast_path.local,
                "LeftAlone": {each.name: each.reason for each in router.fast_path.left_alone},
            },
        },
        "Paths": [
            {
                "Peer": path.peer,
                "Kind": path.label,
                "Transport": path.transport,
                "State": path_state(path),
                "Via": path.via,
                "UnderlayAddress": path.underlay_address,
                "UDPPort": path.udp_port,
                "MTU": path.mtu,
                "RTT": path.round_trip.total_seconds(),
                "LossPercent": path.loss_percent,
                "LastError": path.fault,
                "Cause": path.cause.value,
                "AcrossNAT": path.is_across_nat,
                "Encrypted": path.is_encrypted,
                "NotEncryptedReason": path.not_encrypted_reason,
                "Trusted": path.is_trusted,
                "NotTrustedReason": path.not_trusted_reason,
            }
            for path in map(read_path, router.paths)
        ],
    }


def _ipam(ipam: ipam_pb2.GetStatusResponse, family: ipam_pb2.GetStatusResponse.Family) -> Json:
    shares = {share.peer: share for share in family.shares}
    return {
        "Status": family.status,
        "Ready": family.ready,
        "Range": family.universe,
        "RangeNumIPs": Prefix.parse(family.universe).size,
        "ActiveIPs": family.active,
        "QuarantinedIPs": family.quarantined,
        "ConflictingIPs": family.conflicting,
        "FreeIPs": family.free,
        "DefaultSubnet": family.default_subnet,
        "Entries": [
            {
                "Token": block.prefix.partition("/")[0],
                "Size": Prefix.parse(block.prefix).size,
                "Peer": block.owner,
                "Nickname": shares[block.owner].nickname if block.owner in shares else "",
                "IsKnownPeer": block.owner in shares and shares[block.owner].reachable,
            }
            for block in family.ring.blocks
        ],
        "PendingAllocates": list(family.pending),
        "Conflicts": list(family.conflicts),
        **({"Scarcity": family.scarcity} if family.scarcity else {}),
        "Store": ipam.store,
    }


def _cni(cni: cni_pb2.GetStatusResponse | None) -> Json | None:
    if cni is None:
        return None
    return {
        "Ready": cni.ready,
        "Reasons": list(cni.reasons),
        "Shortage": cni.shortage,
        "Config": cni.conflist,
        "Executable": cni.executable,
        "EnforcesNetworkPolicy": cni.enforces_policy,
        "Versions": list(cni.cni_versions),
        "Adds": cni.adds,
        "Dels": cni.dels,
        "Failures": cni.failures,
        "Spooled": cni.spooled,
    }


def _npc(npc: npc_pb2.GetStatusResponse | None) -> Json | None:
    if npc is None:
        return None
    return {
        "Ready": npc.ready,
        "Reason": "; ".join(filter(None, [npc.reason, stale_policies(npc)])),
        "StaleSince": npc.stale.since,
        "Policies": npc.policies,
        "StagedPolicies": npc.staged_policies,
        "PodSource": npc.pod_source,
        "PodSourceReason": npc.pod_source_reason,
        "Attachments": npc.attachments,
        "Problems": [
            {"Policy": problem.policy, "Texts": list(problem.texts)} for problem in npc.problems
        ],
        "Repairs": npc.repairs,
    }
