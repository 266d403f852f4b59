"""`kubectl weave policy allow`."""

from __future__ import annotations

import argparse
import datetime as dt

from weave_cli.cluster.agents import Agents
from weave_cli.cluster.facts import read_facts, read_policies, version_for_names
from weave_cli.cluster.names import own_namespace
from weave_cli.cluster.record import ask_record
from weave_cli.console.failure import Unusable
from weave_cli.console.terminal import say, warn
from weave_cli.console.text import printable
from weave_cli.policies import traffic
from weave_cli.policies.record.joining import POD
from weave_cli.policies.suggest.allowing import Allower
from weave_cli.policies.suggest.ends import Ends, namespace_of
from weave_cli.policies.suggest.needs import Subnets
from weave_cli.policies.suggest.policies import PLAIN

_KEPT = dt.timedelta(days=8)


def allow(agents: Agents, options: argparse.Namespace) -> int:
    """The exit status is 1 if the call stays blocked in spite of the rules."""
    port = traffic.parse(options.port)
    if not port[1]:
        raise Unusable("give a port, because a NetworkPolicy cannot allow ICMP")
    default = options.namespace or own_namespace(agents)
    near = [namespace_of(each, default) for each in (options.source, options.destination)]
    remarks: list[str] = []
    facts = read_facts(agents, {*near} - {""}, remarks, declared={*near} - {""})
    # The record knows the pods that have ended, and the pod CIDR.
    joined, _ = ask_record(agents, near[0] or near[1], _KEPT)
    ends = Ends(joined, facts, agents.node_objects, default)
    source = ends.client(options.source)
    destination, port = ends.server(options.destination, port, remarks)
    namespaces = {each.namespace for each in (source, destination) if each.kind == POD}
    if not namespaces:
        raise Unusable("policies are about pods: FROM or TO must be a workload")
    policies, unread = read_policies(agents, namespaces, remarks)
    if PLAIN in unread:
        raise Unusable("; ".join(remarks))
    version = ""
    try:
        version = version_for_names(agents) if destination.domain and not unread else ""
    except Unusable as error:
        warn(str(error))
    subnets = Subnets(tuple(options.nodes), tuple(options.control_plane))
    allower = Allower(joined, facts, ends.known, policies, subnets, version)
    made = allower.allow(source, destination, port)
    for line in (*(f"Note: {each}" for each in remarks), *made.remarks):
        warn(printable(line))
    # The file to which the user appends this may lack its last line break.
    say("\n".join(["", *made.lines]))
    return int(not made.is_enough)
