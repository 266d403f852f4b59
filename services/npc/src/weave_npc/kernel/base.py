"""The fixed part of the table: its hooks, the path of a packet through them, and reports of drops.

| hook        | packets that it judges                                                             |
|-------------|------------------------------------------------------------------------------------|
| forward     | from a pod                                                                         |
| output      | from a program of the host that forwards for pods, such as IPVS or a proxy         |
| postrouting | to a pod; addresses are not masqueraded yet                                        |
| input       | from a pod to its own node                                                         |

`lost_rules` has the chains for connections that the kernel has lost track of. The node itself
always reaches its pods. Established connections pass first, unless they are marked as cut, because
each earlier rule costs time for each packet. The chains with hooks stay as long as the table does.
Without them packets would pass.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from weave_model.footprint import FOOTPRINT
from weave_model.prefix import Family, Prefix
from weave_netlink.conntrack import KNOWN_SENDER_LABEL
from weave_netlink.nftables import Code, Messages, SetFlag, Type, decide
from weave_netlink.policy_table import WITHDRAWN
from weave_netlink.wire import Request
from weave_npc.core.enforcement.compiler import DROPPED, JUDGED, STAGED
from weave_npc.core.enforcement.local_pods import FROM, TO, TO_NODE, protected_set
from weave_npc.core.enforcement.rules import End, MidStream
from weave_npc.kernel import blocked, crossing, expressions, lost_rules, seal
from weave_npc.kernel.expressions import ADDRESS
from weave_policy.policy import Direction

CUT, _LABELLED = "cut", "labelled"
COUNTERS = frozenset({CUT, lost_rules.RESET, *DROPPED.values()})
LOG_GROUP = FOOTPRINT.log_group
# One packet of a connection is reported, then none for this time.
SEEN_S = 60
_SEEN_ELEMENTS = 65535
# The kernel may track nothing while the table is lost. A late answer to a forbidden datagram would
# then open a connection the other way. So protected pods are in these sets for a moment afterwards.
LATE, LATE_S = "late", 2
# The headers of IPv6 and TCP with room for options.
_SNAP_BYTES = 96
_LOGS_PER_S, _LOG_BURST = 100, 200

_ICMP = {Family.IPV4: 1, Family.IPV6: 58}
# Numbers of the hooks: linux/netfilter.h.
_INPUT, _FORWARD, _OUTPUT, _POSTROUTING = 1, 2, 3, 4
# The policies of the source apply first, then those of the destination.
_SOURCE, _DESTINATION = 0, 1
BEFORE_PODS = _POSTROUTING, _DESTINATION
# IPVS (99) has taken the packets for Services by then. They are judged after its DNAT, in `output`.
BEFORE_PROGRAMS = _INPUT, 100

_DROP, _ACCEPT, _RETURN = map(decide, (Code.DROP, Code.ACCEPT, Code.RETURN))
# Names of sets: connections that were reported recently, and the same for staged policies.
_SEEN = {_DROP: "seen", _RETURN: "staged-seen"}
_PINGED = {_DROP: "pinged", _RETURN: "staged-pinged"}
_IS_CUT = "a network policy no longer allows this connection"
_IS_LATE = "this may reply to a datagram that passed while network policies were not in force"


@dataclass(frozen=True, slots=True)
class BaseChain:
    """A chain that does not depend on policies; `hook`: its number and priority."""

    rules: tuple[bytes, ...]
    hook: tuple[int, int] | None = None
    # Why its rules drop or reset, for `nft list ruleset` and `weave why`. At most 128 bytes.
    purpose: str = ""

    def commented(self) -> list[tuple[bytes, str]]:
        """Each rule with its comment. Only those that drop or reset have one."""
        ends = _DROP, expressions.reset()
        return [(rule, self.purpose if rule.endswith(ends) else "") for rule in self.rules]


def chains(old_ranges: tuple[Prefix, ...] = ()) -> Mapping[str, BaseChain]:
    """All of them, by name. `old_ranges`: those of the old network during a migration."""
    # The old network lets all multicast pass, and its pods rely on that.
    exempt = (expressions.is_multicast_from(each) + _ACCEPT for each in old_ranges)
    cut = expressions.is_cut() + expressions.count(CUT) + _DROP
    lost, lost_here = (lost_rules.judging(is_output=each) for each in (False, True))
    noted, noted_here = (lost_rules.noting(is_forwarded=each) for each in (True, False))
    # One test for both labels, because each packet pays for it.
    labelled = expressions.has_label(expressions.CUT_LABEL, KNOWN_SENDER_LABEL)
    labelled += decide(Code.JUMP, _LABELLED)
    known = expressions.is_established() + _ACCEPT
    sources, targets = tuple(_led(End.SOURCE, FROM)), tuple(_led(End.DESTINATION, TO))
    targets = decide(Code.JUMP, WITHDRAWN), *targets
    targets += tuple(expressions.led_by_member(family, f"{TO}{family}") for family in Family)
    # A pod must find its gateway, whatever it may send to its node.
    to_node = expressions.is_neighbour_discovery() + _ACCEPT, *_led(End.SOURCE, TO_NODE)
    late = expressions.seems_an_answer() + decide(Code.JUMP, LATE)
    # Each packet between nodes comes here again in its tunnel. Old pods have other devices.
    outer_out, outer_in = (
        () if old_ranges else (expressions.is_tunnel_packet(leaves=leaves) + _ACCEPT,)
        for leaves in (True, False)
    )
    settled = crossing.settled(KNOWN_SENDER_LABEL)
    forwarded = *exempt, noted, settled, labelled, crossing.judging(), known, lost, *sources
    leaving = crossing.settled(), *outer_out, crossing.noting(), known, late, *targets
    found = {
        LATE: BaseChain(tuple(_late()), purpose=_IS_LATE),
        WITHDRAWN: BaseChain(tuple(_withdrawn())),
        seal.CHAIN: BaseChain((seal.rule(),)),
        STAGED: BaseChain(tuple(_staged())),
        _LABELLED: BaseChain((lost_rules.noting_reversed(), cut), purpose=_IS_CUT),
        "forward": BaseChain(forwarded, (_FORWARD, _SOURCE)),
        "output": BaseChain(
            (noted_here, known, seal.trigger(), lost_here, *sources), (_OUTPUT, _SOURCE)
        ),
        "to-pods": BaseChain(leaving, BEFORE_PODS),
        "to-this-node": BaseChain((noted_here, cut), (_INPUT, _SOURCE), _IS_CUT),
        "to-programs": BaseChain((*outer_in, known, lost, *to_node), BEFORE_PROGRAMS),
    }
    found |= {name: BaseChain(rules) for name, rules in blocked.chains().items()}
    found |= {name: BaseChain(rules) for name, rules in crossing.chains(targets).items()}
    found |= {name: BaseChain(r, purpose=why) for name, (r, why) in lost_rules.chains().items()}
    # Only the maps lead there. The hooks of a deleted table run on for a moment with empty maps.
    for each in Direction:
        found[JUDGED[each]] = BaseChain((expressions.set_judged(each), *seal.labelling()))
    return found | {DROPPED[direction]: _dropped(direction) for direction in Direction}


def writing(messages: Messages, wanted: Mapping[str, BaseChain]) -> Iterator[Request]:
    """Creates these chains, or replaces their rules."""
    yield from (messages.chain(name, chain.hook) for name, chain in wanted.items())
    for name, chain in wanted.items():
        yield messages.flush_chain(name)
        yield from (messages.rule(name, *rule) for rule in chain.commented())


def timed_sets(messages: Messages) -> Iterator[Request]:
    """The sets whose elements do not come from policies. Most of these expire, such as the
    connections that were reported recently."""
    flags = SetFlag.DYNAMIC | SetFlag.TIMEOUT
    yield from blocked.sets(messages)
    yield from lost_rules.sets(messages)
    yield seal.declaration(messages)
    for family in Family:
        # The router fills and empties it.
        yield messages.set(f"{WITHDRAWN}{family}", [ADDRESS[family]])
        for side in (TO, FROM):
            name = late_set(side, family)
            yield messages.set(name, [ADDRESS[family]], SetFlag.TIMEOUT, timeout_s=LATE_S)
        pair = [ADDRESS[family]] * 2
        for names, key in ((_SEEN, [*pair, Type.PROTOCOL, Type.PORT]), (_PINGED, pair)):
            for name in names.values():
                set_name = f"{name}{family}"
                yield messages.set(set_name, key, flags, size=_SEEN_ELEMENTS, timeout_s=SEEN_S)


def timed_names() -> frozenset[str]:
    """Their names."""
    names = (*_SEEN.values(), *_PINGED.values(), f"{LATE}-{TO}", f"{LATE}-{FROM}", WITHDRAWN)
    own = frozenset(f"{name}{family}" for family in Family for name in names)
    return own | blocked.set_names() | lost_rules.set_names() | {seal.UNSEALED}


def late_set(side: str, family: Family) -> str:
    """The name of the set of pods whose policies for one side have just come back."""
    return f"{LATE}-{side}{family}"


def _late() -> Iterator[bytes]:
    yield expressions.is_local() + _RETURN
    for family in Family:
        for end, side in ((End.SOURCE, TO), (End.DESTINATION, FROM)):
            yield expressions.is_in([end], family, late_set(side, family)) + _DROP


def _led(end: End, name: str) -> Iterator[bytes]:
    for family in Family:
        yield expressions.led_by(end, family, f"{name}{family}")


def _withdrawn() -> Iterator[bytes]:
    """Closes protected pods to addresses that have lost their pod while npc was away."""
    ingress, egress = (decide(Code.GOTO, DROPPED[d]) for d in (Direction.INGRESS, Direction.EGRESS))
    for family in Family:
        comes, goes = (expressions.is_in([end], family, f"{WITHDRAWN}{family}") for end in End)
        servers, clients = (protected_set(side, family) for side in (TO, FROM))
        yield comes + expressions.is_in([End.DESTINATION], family, servers) + ingress
        yield comes + expressions.is_to_member(family, servers) + ingress
        yield goes + expressions.is_in([End.SOURCE], family, clients) + egress


def _dropped(direction: Direction) -> BaseChain:
    """Counts, reports the first packet of each connection, and drops. Packets of
    this node itself may pass. A trial is only dropped."""
    rules = [expressions.is_local() + _ACCEPT, *(e + _DROP for e in expressions.trial_packets())]
    rules += (
        expressions.count(DROPPED[direction]),
        *lost_rules.denying(),
        blocked.counting(direction),
    )
    purpose = f"network policies do not allow this {direction}"
    return BaseChain((*rules, *_told(direction, _DROP), _DROP), purpose=purpose)


def _staged() -> Iterator[bytes]:
    """Reports the first packet of each connection. Then policies decide as usual."""
    yield expressions.is_local() + _RETURN
    yield from (each + _RETURN for each in expressions.trial_packets())
    yield expressions.condition_expressions(MidStream()) + _RETURN
    yield from _told(STAGED, _RETURN)


def _told(prefix: str, verdict: bytes) -> Iterator[bytes]:
    """Reports a packet if no other packet of its connection was reported recently. Each
    path ends with `verdict`."""
    told = expressions.log(LOG_GROUP, prefix, _SNAP_BYTES)
    limited = expressions.limit(_LOGS_PER_S, _LOG_BURST)
    for family in Family:
        # ICMP has no ports; its checksum would stand in their place.
        is_icmp = expressions.is_protocol(_ICMP[family])
        for first, key, names in (
            (is_icmp, expressions.pair_key(family), _PINGED),
            (b"", expressions.flow_key(family), _SEEN),
        ):
            name = f"{names[verdict]}{family}"
            yield first + key + expressions.is_known(name) + verdict
            yield first + limited + key + expressions.remember(name) + told + verdict
            if first:
                yield first + verdict
