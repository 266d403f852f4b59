"""`weave status`: one block for each part of a node, in the layout of Weave Net.

The block `router` combines mesh links from gossip with packet paths from the router. In Weave Net
one process does both. The list of problems comes before the blocks.
"""

from __future__ import annotations

from weave.router.v1 import documents_pb2
from weave_cli.console import text
from weave_cli.diagnosis.problem_list import problem_list
from weave_cli.diagnosis.states import (
    BEHIND_NAT,
    PATH_LABELS,
    PATH_STATES,
    RELAYED,
    SPARE_PORT,
    STATES,
    state_name,
    takes_spare_port,
)
from weave_cli.diagnosis.status import fast_path
from weave_cli.sources.answers import Answers, paths_of, stale_policies


def summary(answers: Answers) -> str:
    """All blocks of `weave status`."""
    version = answers.gossip.version if answers.gossip else "unknown"
    blocks = [
        _problems(answers),
        [text.field("Version", version)],
        [text.field("Service", "router"), *_mesh(answers), *_data_path(answers)],
        [text.field("Service", "ipam"), *_ipam(answers)],
        [text.field("Service", "cni"), *_cni(answers)],
    ]
    if answers.npc or "npc" in answers.problems:
        blocks.append([text.field("Service", "npc"), *_npc(answers)])
    return "\n\n".join("\n".join(block) for block in blocks if block)


def _problems(answers: Answers) -> list[str]:
    return [
        text.field(name, value)
        for each in problem_list(answers)
        for name, value in (("Problem", each.headline), ("Remedy", each.remedy))
    ]


def _mesh(answers: Answers) -> list[str]:
    gossip = answers.gossip
    if gossip is None:
        return [text.field("Mesh", answers.problems["gossip"])]
    paths = {path.peer: path for path in paths_of(answers)}
    states = [state_name(each, paths.get(each.peer)) for each in gossip.connections]
    by_state = text.counted([(states.count(name), name) for name in (*STATES.values(), RELAYED)])
    links = [link.established for peer in gossip.peers for link in peer.links]
    by_link = text.counted([(links.count(True), "established"), (links.count(False), "pending")])
    lines = [
        text.field("Protocol", f"weave {gossip.min_protocol}..{gossip.max_protocol}"),
        text.field("Name", text.peer(gossip.name, gossip.nickname)),
        text.field("Encryption", _encryption(answers)),
        text.field("PeerDiscovery", "enabled" if gossip.discovery else "disabled"),
        text.field("Targets", len(gossip.targets)),
        text.field("Connections", _with_detail(len(states), by_state)),
        text.field(
            "Peers", _with_detail(len(gossip.peers), by_link and f"with {by_link} connections")
        ),
    ]
    if answers.router and answers.router.trusted_subnets:
        lines.append(text.field("TrustedSubnets", " ".join(answers.router.trusted_subnets)))
    return lines


def _encryption(answers: Answers) -> str:
    """Reports mesh links and packets of pods separately, because the secret protects only links."""
    links = "encrypted" if answers.gossip and answers.gossip.encrypted else "are NOT encrypted"
    if answers.router is None:
        return f"mesh links {links}; pod packets: unknown"
    paths = paths_of(answers)
    encrypted = [path.is_encrypted for path in paths]
    trusted = sum(path.is_trusted for path in paths)
    pods = "are NOT encrypted"
    if any(encrypted):
        pods = "encrypted" if all(encrypted) else f"encrypted to {sum(encrypted)} peers only"
    elif answers.router.encryption == documents_pb2.ENCRYPTION_ON and not trusted:
        pods = "must be encrypted, but no peer gets any now"
    if trusted:
        pods += f" ({trusted} of {len(encrypted)} peers in trusted subnets)"
    return f"mesh links {links}; pod packets {pods}"


def _data_path(answers: Answers) -> list[str]:
    router = answers.router
    if router is None:
        return [text.field("DataPath", answers.problems["router"])]
    paths = paths_of(answers)
    # A working path shows its kind, any other path its state.
    words = [path.state if path.state in PATH_STATES else path.label for path in paths]
    names = (*PATH_LABELS, *PATH_STATES)
    by_word = text.counted([(words.count(name), name) for name in names])
    addresses = " ".join(router.overlay_addresses) or "none yet"
    if not router.exposed:
        addresses += " (hidden from the host)"
    lines = [
        text.field("DataPath", "ready" if router.ready else f"not ready: {router.reason}"),
        text.field("Overlay", addresses),
        text.field("MTU", router.mtu),
        text.field("Paths", _with_detail(len(words), by_word)),
        text.field("Attachments", router.attachments),
    ]
    if state := fast_path.summary(router.fast_path):
        lines.append(text.field("FastPath", state))
    if router.migration_from:
        lines.append(text.field("Migration", f"from {' '.join(router.migration_from)}"))
    if relayed := sum(path.is_nat_relay for path in paths):
        lines.append(
            text.field("NAT", f"{relayed} of {len(paths)} paths take a relay: {BEHIND_NAT}")
        )
    if spare := sum(map(takes_spare_port, paths)):
        used = f"UDP {SPARE_PORT} on {spare} of {len(paths)} paths: open the usual ports"
        lines.append(text.field("SparePort", used))
    lines += [
        text.field("Firewall", f"added a rule to chain {chain}: pods skip its catch-all refusal")
        for chain in router.opened_chains
    ]
    if router.blocked_by:
        lines.append(text.field("BlockedBy", router.blocked_by))
    lines += [
        text.field("Drift", f"{drift.what} ({'repaired' if drift.repaired else 'not repaired'})")
        for drift in router.drift
    ]
    return lines


def _ipam(answers: Answers) -> list[str]:
    if answers.ipam is None:
        return [text.field("Status", answers.problems["ipam"])]
    lines = []
    for family in answers.ipam.families:
        # The ring may be complete while the service cannot give out addresses yet.
        is_held_up = family.status == "ready" and not family.ready
        lines += [
            text.field("Status", answers.ipam.reason if is_held_up else family.status),
            text.field("Range", family.universe),
            text.field("DefaultSubnet", family.default_subnet),
        ]
    return lines or [text.field("Status", answers.ipam.reason)]


def _cni(answers: Answers) -> list[str]:
    cni = answers.cni
    if cni is None:
        return [text.field("Status", answers.problems["cni"])]
    status = "ready" if cni.ready else f"not ready: {'; '.join(cni.reasons)}"
    if cni.shortage:
        status = f"ready, but {cni.shortage}"
    enforced = "enforced, but STALE" if stale_policies(answers.npc) else "enforced"
    return [
        text.field("Status", status),
        text.field("Config", cni.conflist or "none"),
        text.field("Executable", cni.executable or "none"),
        text.field("NetworkPolicy", enforced if cni.enforces_policy else "NOT enforced"),
    ]


def _npc(answers: Answers) -> list[str]:
    npc = answers.npc
    if npc is None:
        return [text.field("Status", answers.problems["npc"])]
    staged = f"{npc.staged_policies} only report" if npc.staged_policies else ""
    lines = [
        text.field("Status", "ready" if npc.ready else f"not ready: {npc.reason}"),
        text.field("Policies", _with_detail(npc.policies, staged)),
    ]
    if npc.pod_source:
        lines.append(text.field("PodSource", f"{npc.pod_source} ({npc.pod_source_reason})"))
    if npc.HasField("domain_names"):
        names = npc.domain_names
        counts = f"{names.addresses} addresses, {names.answers} answers read"
        counts += f", {names.over_limits} over a limit"
        lines.append(text.field("DomainNames", f"{names.names} open ({counts})"))
        lines.append(text.field("NameServers", ", ".join(names.name_servers) or "none"))
    return lines


def _with_detail(count: int, detail: str) -> str:
    return f"{count} ({detail})" if detail else str(count)
