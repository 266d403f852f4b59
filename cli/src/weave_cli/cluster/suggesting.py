"""`kubectl weave policy suggest`."""

from __future__ import annotations

import argparse
import gc
import os
import shutil
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from weave_cli.cluster.agents import Agents
from weave_cli.cluster.facts import read_facts, read_policies, version_for_names
from weave_cli.cluster.names import own_namespace
from weave_cli.cluster.record import Tried, read_record, try_on_all
from weave_cli.console.failure import Unusable
from weave_cli.console.terminal import say, warn
from weave_cli.console.text import printable
from weave_cli.policies import policy_files
from weave_cli.policies.kubernetes_yaml import MAX_BYTES
from weave_cli.policies.record import listing, words
from weave_cli.policies.record.blame import excused
from weave_cli.policies.record.joining import Joined
from weave_cli.policies.suggest.editing import PolicyFile
from weave_cli.policies.suggest.needs import Subnets, without_named
from weave_cli.policies.suggest.policies import CLUSTER, EGRESS, INGRESS, PLAIN, Policy
from weave_cli.policies.suggest.suggestion import Suggestion, Wishes, suggest

_CHECKED = 20


@contextmanager
def _without_collector() -> Iterator[None]:
    """With a large file, the garbage collector would take much of the time, and find nothing."""
    gc.disable()
    try:
        yield
    finally:
        gc.enable()


@_without_collector()
def suggestions(agents: Agents, options: argparse.Namespace) -> int:
    """The exit status is 1 if the result would block a recorded connection."""
    if options.ingress_only and (options.names or options.egress):
        raise Unusable("--names and --egress are about egress, and --ingress-only leaves it out")
    default = options.namespace or own_namespace(agents)
    before = _read(options.update) if options.update else b""
    file = PolicyFile(printable(options.update), before, default) if options.update else None
    joined, missing, namespaces = _record(agents, options, default, file)
    if options.prune and (missing or options.node or not all(map(joined.is_recording, namespaces))):
        raise Unusable(
            "; ".join(["--prune needs the current record of all nodes", *joined.remarks])
        )
    remarks = list(joined.remarks)
    near = {*namespaces, *(each for link in joined.links for each in link.namespaces)}
    facts = read_facts(agents, near, remarks, declared=namespaces)
    present, unread = read_policies(agents, namespaces, remarks)
    suggested = [each for each in present if each.is_suggested and each.namespace in namespaces]
    own = file.policies if file else [e for e in suggested if options.names or e.kind == PLAIN]
    if not file and len(own) < len(suggested):
        remarks.append("the cluster has rules with domain names, which only --names prints")
    wishes = _wishes(agents, options, namespaces, own, remarks)
    if wishes.api_version and CLUSTER in unread:
        raise Unusable(f"rules with names could override a Deny rule: {'; '.join(remarks)}")
    taken = set(own)
    others = [each for each in present if each not in taken]
    made = suggest(excused(joined, facts), facts, wishes, own, others)
    after = file.changed(made) if file else b""
    tried = _check(agents, made, default)
    if not file and PLAIN in unread and any(e.kind == e.KIND_CHANGED for e in tried.changes):
        raise Unusable(f"the result would replace policies; use --update: {'; '.join(remarks)}")
    links = without_named(tried.joined.links, joined.links)
    tried = tried._replace(joined=replace(tried.joined, links=links))
    lost = [e for e in listing.turned(tried.joined) if e.connections and not e.is_allowed]
    assert joined.period
    head = [
        f"Policies for {words.few(namespaces)}, from the connections {words.period(joined.period)}."
    ]
    head += (f"Note: {each}" for each in remarks)
    head += (*made.remarks, *_verdict(tried, is_fine=not lost, is_whole=made.is_whole))
    for line in head:
        warn(printable(line))
    if file is None:
        say(made.text().rstrip("\n"))
    elif any(each.removed for each in made.drafts) and (lost or tried.missing):
        warn(f"{options.update} is unchanged, because the dry run does not confirm --prune.")
    else:
        _write(options.update, before, after)
        warn(f"{options.update} is {'unchanged' if after == before else 'updated'}.")
    return 2 if missing or tried.missing or not made.is_whole else int(bool(lost))


def _record(
    agents: Agents, options: argparse.Namespace, default: str, file: PolicyFile | None
) -> tuple[Joined, Mapping[str, str], list[str]]:
    """Also the namespaces that get policies. Without an option, a file names them."""
    listed = file.policies if file else ()
    written = {each.namespace for each in listed if not each.is_for_one_call} - {""}
    wanted = sorted(written) if written and not options.namespace else [default]
    only = "" if options.all_namespaces or len(wanted) > 1 else wanted[0]
    joined, missing = read_record(agents, only, options.since)
    # Without evidence, each policy would close its workload.
    active = {each for link in joined.links if link.connections for each in link.namespaces}
    active = {each for each in active if only or joined.is_recording(each)}
    wanted = sorted(active) if options.all_namespaces else wanted
    if joined.period is None or not wanted or not active.issuperset(wanted):
        causes = "".join(f"; {each}" for each in joined.remarks)
        silent = words.few(sorted({*wanted} - active) or wanted) or "any namespace"
        raise Unusable(f"no connection of {silent} is recorded yet{causes}")
    return joined, missing, wanted


def _wishes(
    agents: Agents,
    options: argparse.Namespace,
    namespaces: Sequence[str],
    own: Sequence[Policy],
    remarks: list[str],
) -> Wishes:
    """A file keeps the choices that it was written with."""
    written = [each for each in own if each.namespace in namespaces and not each.is_for_one_call]
    has_names = options.names or any(e.kind == CLUSTER and e.is_suggested for e in written)
    written = [each for each in written if each.is_suggested] or written
    is_ingress = options.ingress_only
    may_stay = options.update and written and not (has_names or options.egress or is_ingress)
    if may_stay and not any(EGRESS in each.directions for each in written):
        remarks.append("the file leaves egress open, and --egress would close it")
        is_ingress = True
    return Wishes(
        namespaces,
        (INGRESS,) if is_ingress else (INGRESS, EGRESS),
        version_for_names(agents) if has_names and not is_ingress else "",
        options.default_deny,
        Subnets(tuple(options.nodes), tuple(options.control_plane)),
        options.prune,
        options.counts,
    )


def _check(agents: Agents, made: Suggestion, namespace: str) -> Tried:
    documents = policy_files.of_objects(each.result() for each in made.drafts)
    return try_on_all(agents, documents, namespace)


def _verdict(tried: Tried, *, is_fine: bool, is_whole: bool) -> Iterator[str]:
    for node, cause in list(tried.missing.items())[:_CHECKED]:
        yield f"Not checked on {node}: {cause}"
    if tried.paragraphs and is_fine and not is_whole:
        yield "They have no rule for connections with an unknown end. They block no other one."
    elif tried.paragraphs and is_fine:
        yield "Checked by a dry run: they block no recorded connection that got an answer."
    elif tried.paragraphs:
        yield "A dry run shows that they block recorded connections:"
    yield from (f"  {line}" for line in listing.outcomes(tried.joined, _CHECKED))


def _read(name: str) -> bytes:
    try:
        if not Path(name).is_file():
            raise Unusable(f"{name}: no such file; write the first one without --update")
        with Path(name).open("rb") as stream:
            data = stream.read(MAX_BYTES + 1)
    except OSError as error:
        raise Unusable(f"{name}: {error.strerror}") from error
    if len(data) > MAX_BYTES:
        raise Unusable(f"{name}: it has more than {MAX_BYTES >> 20} MiB")
    return data


def _write(name: str, before: bytes, after: bytes) -> None:
    """The file has the old text or the new one, also if the disk is full."""
    if after == before:
        return
    if _read(name) != before:
        raise Unusable(f"{name} has changed meanwhile: run the command again")
    path = Path(name).resolve()
    try:
        with tempfile.TemporaryDirectory(dir=path.parent) as folder:
            new = Path(shutil.copy(path, folder))
            with new.open("wb") as stream:
                stream.write(after)
                stream.flush()
                os.fsync(stream.fileno())
            new.replace(path)
    except OSError as error:
        raise Unusable(f"{name} is unchanged: {error.strerror}") from error
