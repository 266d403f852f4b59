"""Adds the enforcement of domain names to the status of npc."""

from __future__ import annotations

from weave.npc.v1 import npc_pb2 as pb
from weave_npc.domain_names.enforcer import DomainNames
from weave_runtime.rpc.messages import write_address


def add_status(status: pb.GetStatusResponse, names: DomainNames) -> None:
    """Sets `domain_names`. Faults come first among the problems, because they concern all."""
    part = status.domain_names
    part.name_servers.extend(map(write_address, names.servers.addresses))
    part.names, part.addresses = names.open_now()
    part.answers, part.over_limits = names.reader.answers, names.over_limits.total()
    if texts := [*names.problems, *names.warnings()]:
        status.problems.insert(0, status.Problem(policy="domain names", texts=texts))
