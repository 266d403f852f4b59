"""Selects the parts of a stored state that fit the current options."""

from __future__ import annotations

from dataclasses import replace

from weave_ipam.core.ring.own_document import UNMATCHED
from weave_ipam.core.ring.widening import fits, resized
from weave_ipam.core.values.effects import Effect, Note, Persist, Severity
from weave_ipam.core.values.options import Options
from weave_ipam.core.values.records import DocumentGone, DocumentRecord, Record, State


def fitting(state: State, options: Options, effects: list[Effect]) -> State:
    """Returns the state without the rings and votes of another peer name, and without the
    documents of another range. A document that fits into the new range stays.

    Allocations and quarantined addresses always stay, because pods may still use them. The log
    texts are those of Weave Net.
    """
    records: list[Record] = []
    documents, acceptors = dict(state.documents), dict(state.acceptors)
    geneses = state.geneses
    ranges = {option.family: option.universe for option in options.families}
    if state.name is not None and state.name != options.name:
        effects.append(_note(f"Deleting persisted data for peername {state.name}"))
        records += [DocumentGone(family) for family in documents]
        documents, acceptors, geneses = {}, {}, {}
    for family, stored in list(documents.items()):
        # If this disk is a copy, the original may have completed the claim under the same stamp.
        is_stale = stored.claim is not None and stored.stamp
        document = documents[family] = replace(stored, stamp=UNMATCHED) if is_stale else stored
        ours = ranges.get(family)
        if ours is not None and document.universe != ours and fits(document, ours):
            text = f"the range changed from {document.universe} to {ours}"
            effects.append(Note(Severity.INFO, text))
            documents[family] = resized(replace(document, claim=None), ours, document.first_range)
            records.append(DocumentRecord(documents[family]))
        elif document.universe != ours:
            text = f"our range is {ours}" if ours is not None else "we have no such range"
            effects.append(
                _note(f"Deleting persisted data for IPAM range {document.universe}; {text}")
            )
            records.append(DocumentGone(family))
            del documents[family]
    if records:
        effects.append(Persist(tuple(records)))
    if state.name is None:
        effects.append(Note(Severity.INFO, "No valid persisted data"))
    elif documents:
        effects.append(Note(Severity.INFO, "Initialising with persisted data"))
    return replace(state, documents=documents, acceptors=acceptors, geneses=geneses)


def _note(text: str) -> Note:
    return Note(Severity.WARNING, text)
