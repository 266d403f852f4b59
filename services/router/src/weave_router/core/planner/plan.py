"""Computes what the kernel should hold, from ring, peers, attachments and options.

The parts are in `tunnels`, `routes`, `sets`, `ruleset`, `ports` and `switches`. Each feature
adds a `Share`.

After a start, ring and peers are unknown while their services are down. Until then, everything that
depends on them stays as found.
"""

from __future__ import annotations

from dataclasses import replace

from weave_router.core import naming
from weave_router.core.attach import ports
from weave_router.core.encryption import Mode
from weave_router.core.planner import (
    detours,
    precedence,
    relayed_ends,
    routes,
    sets,
    switches,
    tunnels,
)
from weave_router.core.planner.inputs import Inputs
from weave_router.core.planner.memo import Memo
from weave_router.core.rules import ruleset
from weave_router.core.rules.wireguard import Encryption
from weave_router.core.state import LEGACY_CHAIN, Blocker, KernelState, LinkKind


def plan(inputs: Inputs, found: KernelState, memo: Memo | None = None) -> KernelState:
    """The desired state. It depends on `inputs` and `found` alone: the `memo` of earlier plans
    only saves work."""
    memo = memo or Memo()
    detour_routes, detour_rules = detours.planned(inputs, found, memo)
    relay_routes, relay_rules = relayed_ends.planned(inputs, found)
    found, shares = found.without_egress(), inputs.shares
    # Also of links that are gone: a repair opens the new link without a round.
    subnets = frozenset((p.link, net) for p in inputs.ports for net in p.subnets)
    # When a sandbox ends, its link disappears with everything on it.
    links_found = {link.name for link in found.links}
    alive = tuple(port for port in inputs.ports if port.link in links_found)
    inputs = replace(inputs, ports=alive)
    options = inputs.options
    devices = tunnels.devices(options)
    vxlans = [link for link in devices if link.kind is LinkKind.VXLAN]
    if inputs.rings is not None and (paths := inputs.settled_paths) is not None:
        neighbours, fdb = tunnels.entries(options, paths, vxlans, memo)
        block_routes = routes.block_routes(inputs, paths, memo)
        block_routes = block_routes.union(*(each.rest_routes for each in shares))
    else:
        block_routes = routes.found_block_routes(inputs, found)
        neighbours = frozenset(n for n in found.neighbours if n.link in naming.VXLAN.values())
        fdb = found.fdb
    neighbours |= {entry for port in inputs.ports for entry in ports.neighbours(port)}
    all_routes = routes.by_place(block_routes, routes.port_routes(inputs))
    placed, rules = precedence.arranged(all_routes, inputs, found)
    return KernelState(
        links=frozenset(devices) | frozenset(ports.link(port) for port in inputs.ports),
        addresses=tunnels.addresses(inputs, devices, found),
        routes=placed.union(detour_routes, relay_routes, *(each.routes for each in shares)),
        rules=rules.union(
            detour_rules,
            relay_rules,
            precedence.guards(inputs, found),
            *(each.rules for each in shares),
        ),
        neighbours=neighbours,
        fdb=fdb,
        sysctls=frozenset(switches.wanted(options, found)).union(*(s.sysctls for s in shares)),
        accepts=frozenset(b.where for b in _refusing(inputs, found) if _can_pass(b)),
        ruleset=ruleset.text(
            ruleset.RulesetOptions(
                settings=options.settings,
                tunnel_mac=naming.tunnel_mac(options.name),
                exposed=options.exposed,
                is_plain_host=options.is_plain_host,
                has_policies=options.has_policies,
                old=options.old,
                # Needed even if the router cannot add the rule, because an administrator can.
                mark_forwarded=bool(found.blockers or inputs.refusing),
                encryption=Encryption(
                    options.wireguards,
                    refuses_clear=options.encryption is Mode.ON,
                    is_process=options.encrypts_by_process,
                    trusts=bool(options.settings.trusted_subnets),
                ),
                gateways=frozenset((p.link, net) for p in alive if p.open for net in p.behind),
                gateway_addresses=frozenset(
                    (p.link, address) for p in alive if p.behind for address in p.addresses
                ),
                subnets=subnets,
                lan_devices=options.lan_devices,
                smallest_mtu=min([options.mtu, *(p.mtu for p in alive)]),
                is_conntrack_loose=switches.is_conntrack_loose(found),
                features=tuple(each.firewall for each in shares if each.firewall),
                forwards=frozenset(each for p in alive if p.open for each in p.forwards),
                shares_universe=any(
                    routes.host_networks(inputs, each) for each in routes.universes(inputs)
                ),
            )
        ),
        sets={**sets.elements(inputs, found, memo), **inputs.feature_sets},
    )


def sysctls(inputs: Inputs) -> list[str]:
    """The settings that a found state must have for `plan`."""
    of_features = (each.path for share in inputs.shares for each in share.sysctls)
    return [*switches.paths(inputs.options), *of_features]


def _refusing(inputs: Inputs, found: KernelState) -> frozenset[Blocker]:
    """Foreign chains that drop packets of pods, by their policy or as a test has shown."""
    return found.blockers | {c for c in found.forward_chains if c.where in inputs.refusing}


def _can_pass(blocker: Blocker) -> bool:
    """Whether a rule of the router can help. Packets must have our mark
    when they reach the chain."""
    return (
        blocker.takes_rule
        and blocker.priority > ruleset.MARK_PRIORITY
        and blocker.where != LEGACY_CHAIN
    )
