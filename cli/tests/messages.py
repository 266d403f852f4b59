"""The messages of npc for values that tests have made."""

from dataclasses import asdict

from weave.npc.v1 import npc_pb2

_COUNTS = ("answered", "unanswered", "blocked", "open")
_SAME = ("direction", "protocol", "port", "via", "reasons", "lacks_rule", *_COUNTS)


def record_message(record):
    """Reverses `weave_client.read_record`."""
    made = npc_pb2.Record(node=record.node, **_period(record.since, record.until))
    made.namespaces[:], made.notes[:] = record.namespaces, record.notes
    made.pod_ranges[:] = record.pod_ranges
    for gap in record.gaps:
        made.gaps.add(**_period(*gap))
    for number, edge in enumerate(record.edges):
        made.parties.add(**asdict(edge.source))
        made.parties.add(**asdict(edge.destination))
        made.edges.add(
            source=2 * number,
            destination=2 * number + 1,
            last_unix_s=edge.last.timestamp(),
            verdict={True: "allowed", False: "denied"}.get(edge.is_allowed),
            partial=edge.is_partial,
            **{name: getattr(edge, name) for name in _SAME},
        )
    return made


def _period(since, until):
    return {"since_unix_s": since.timestamp(), "until_unix_s": until.timestamp()}
