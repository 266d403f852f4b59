"""Weave Net runs as a DaemonSet with a router and a policy controller. No password is kept."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from weave_kubernetes.objects import addresses, names
from weave_kubernetes.old_networks.form import Finding, Level, OldNetwork, Remains, Settings, Sight
from weave_kubernetes.old_networks.policy_rules import BEGIN_TO_BLOCK, blocks, rules
from weave_kubernetes.old_networks.references import flags, has_image, is_true, started, with_image
from weave_model.prefix import overlap
lazy from weave_kubernetes.answers import Object
lazy from weave_kubernetes.survey import prefixes

BRIDGE = "weave"
_IMAGE = "weave-kube"
# Weave Net has our default name and port.
_BESIDE = {"name": "weave-next", "port": 6793}
_RANGE, _MTU = "10.32.0.0/12", "1376"
_SETTINGS = {
    *("WEAVE_PASSWORD", "IPALLOC_RANGE", "WEAVE_MTU", "EXTRA_ARGS", "EXPECT_NPC"),
    *("NO_MASQ_LOCAL", "KUBE_PEERS", "envFrom"),
}


def _read(sight: Sight) -> Settings:
    router = started(with_image(sight.agent, _IMAGE), sight.lookup)
    given = {name: value for name, value in router.variables.items() if value}
    # Its start script puts the options from variables between these two.
    last = flags(router.words)
    options = flags(given.get("EXTRA_ARGS", "")) | last
    default_range = "" if "IPALLOC_RANGE" in router.unread else _RANGE
    mtu = last.get("mtu") or given.get("WEAVE_MTU") or options.get("mtu", _MTU)
    has_fastdp = "WEAVE_NO_FASTDP" not in given and not is_true(options.get("no-fastdp"))
    password = options.get("password") or given.get("WEAVE_PASSWORD")
    encrypts = bool(password) or "WEAVE_PASSWORD" in router.unread
    peers = prefixes([each.partition(":")[0] for each in given.get("KUBE_PEERS", "").split()])
    internal = {each for node in sight.nodes for each in addresses(node, "InternalIP")}
    values: dict[str, object] = dict(_BESIDE)
    if encrypts and (trusted := prefixes(options.get("trusted-subnets"))):
        values["trustedSubnets"] = list(map(str, trusted))
    if given.get("NO_MASQ_LOCAL") == "0":
        values["noMasqLocal"] = False
    return Settings(
        ranges=prefixes(last.get("ipalloc-range") or given.get("IPALLOC_RANGE", default_range)),
        encrypts=encrypts,
        enforces_policies=given.get("EXPECT_NPC") != "0" and has_image(sight.agent, "weave-npc"),
        # Without fastdp its router splits packets, so its MTU says nothing about the underlay.
        mtu=int(mtu) if mtu.isdecimal() and has_fastdp else 0,
        own_underlay="KUBE_PEERS" if peers and internal.isdisjoint(peers) else "",
        carries_multicast=True,
        unread=tuple(sorted(router.unread & _SETTINGS)),
        values=values,
    )


def _check(sight: Sight) -> Iterator[Finding]:
    policies = sight.policies
    if _read(sight).enforces_policies:
        yield from (Finding(Level.REVIEW, text) for text in _other_verdicts(policies))
    if policies:
        text = "Weave Net lets all multicast pass. For new pods, ingress rules apply to it."
        yield Finding(Level.REVIEW, text)
    if silent := list(filter(_sends_to_no_group, policies)):
        text = "If their pods send multicast, these egress policies need an ipBlock with the group"
        yield Finding(Level.REVIEW, f"{text}: {names(silent)}.")
    text = "Multicast does not cross between the networks. Move the pods of a group together."
    yield Finding(Level.NOTE, text)


def _other_verdicts(policies: Sequence[Object]) -> Iterator[str]:
    if named := list(filter(_names_a_port, policies)):
        yield f"Weave Net ignores policies with named ports. {BEGIN_TO_BLOCK}: {names(named)}."
    if wide := list(filter(_has_range, policies)):
        yield f"Weave Net ignores endPort. For new pods, all ports up to it open: {names(wide)}."
    if closing := list(filter(_may_close_own_node, policies)):
        yield (
            "Weave Net lets each pod reach its own node. From the install on, egress policies "
            "apply to that, too, unless networkPolicy.strictNodeEgress is false. "
            f"Allow what their pods need there, such as the API server or DNS: {names(closing)}."
        )


def _names_a_port(policy: Object) -> bool:
    ports = [each.get("port") for rule in rules(policy) for each in rule.get("ports", ())]
    return any(isinstance(each, str) for each in ports)


def _has_range(policy: Object) -> bool:
    return any("endPort" in each for rule in rules(policy) for each in rule.get("ports", ()))


def _may_close_own_node(policy: Object) -> bool:
    spec = policy["spec"]
    is_open = any(not (rule.get("to") or rule.get("ports")) for rule in spec.get("egress", ()))
    return "Egress" in spec.get("policyTypes", ()) and not is_open


def _sends_to_no_group(policy: Object) -> bool:
    groups = prefixes("224.0.0.0/4")
    egress = policy["spec"].get("egress", ())
    return _may_close_own_node(policy) and not any(overlap(blocks(r), groups) for r in egress)


NETWORK = OldNetwork(
    name="Weave Net",
    is_agent=lambda item: bool(with_image(item, _IMAGE)),
    plugin="weave-net",
    read=_read,
    check=_check,
    remains=Remains(
        devices=(BRIDGE, "datapath", "vxlan-6784", "vethwe(du|-bridge|-datapath|-pcap)"),
        bridges=(BRIDGE,),
        chains=("WEAVE",),
        comments=("Block non-local access to Weave Net",),
        ipsets=("weave-", "weaver-no-masq-local"),
        executables=("weave-net", "weave-ipam", "weave-plugin-*"),
        state_files=("weave-netdata.db",),
    ),
)
