"""What a node says about itself in `kubectl weave status`, and how one node asks the others."""

from __future__ import annotations

import contextlib
from collections import Counter
from collections.abc import Collection, Iterator

from google.protobuf.message import DecodeError

from weave.diagnosis.v1.diagnosis_pb2 import GetSummaryRequest, GetSummaryResponse, Summary
from weave.gossip.v1 import gossip_pb2
from weave_cli.diagnosis.problem_list import problem_list
from weave_cli.diagnosis.states import path_state
from weave_cli.sources import mesh
from weave_cli.sources.answers import Answers, ask, holders_of, paths_of
from weave_client import ANSWER_TIMEOUT_S, Node, errors_of
from weave_runtime.problems.problem_list import write_problem


def summary(node: Node) -> Summary:
    """Asks the services. One that does not answer is a problem in the result."""
    return summarize(ask(node, "gossip", "ipam", "router", "cni", brief=("gossip", "ipam")))


def summarize(answers: Answers) -> Summary:
    """Counts what would grow with the cluster."""
    gossip, router = answers.gossip or gossip_pb2.GetStatusResponse(), answers.router
    peers = [each for each in gossip.peers if each.name != gossip.name]
    paths, families = paths_of(answers), answers.ipam.families if answers.ipam else ()
    live = {"router": router, "npc": answers.npc}
    return Summary(
        ready=not answers.problems and bool(answers.cni and answers.cni.ready),
        version=gossip.version,
        problems=map(write_problem, problem_list(answers)),
        peers=len(peers),
        reachable_peers=sum(each.reachable for each in peers),
        paths=Counter(e.label if e.state == "established" else path_state(e) for e in paths),
        encrypted_paths=sum(each.is_encrypted for each in paths),
        trusted_paths=sum(each.is_trusted for each in paths),
        ranges=[each.universe for each in families],
        conflicts=[line for each in families for line in each.conflicts],
        attachments=router.attachments if router else None,
        settings_versions={
            k: e.settings_version for k, e in live.items() if e and e.settings_version
        },
        egress=router.egress if router else (),
        holders=holders_of(answers),
    )


def summaries(node: Node, names: Collection[str]) -> Iterator[tuple[str, Summary]]:
    """Yields those of the named nodes that answer through the mesh. Raises ServiceError."""
    with errors_of("gossip"):
        request = gossip_pb2.GetStatusRequest(brief=True)
        gossip = node.gossip.GetStatus(request, timeout=ANSWER_TIMEOUT_S)
    others = [each for each in gossip.peers if each.name != gossip.name]
    # A peer chooses its nickname. One that takes that of another must not speak for it.
    holders = Counter([gossip.nickname, *(each.nickname for each in others)])
    asked = {
        each.name: each.nickname
        for each in others
        if each.reachable and each.nickname in names and holders[each.nickname] == 1
    }
    if gossip.nickname in names:
        yield gossip.nickname, summary(node)
    for peer, answer in mesh.ask(node, asked, mesh.SUMMARY, GetSummaryRequest()):
        with contextlib.suppress(DecodeError):
            if not answer.end.code:
                yield asked[peer], GetSummaryResponse.FromString(answer.response).summary
