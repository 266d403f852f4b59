"""Counts the packets that the nodes of a cluster send, with rules of the bridge between them."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from weave_router.core.rules.spare_port import IS_VXLAN

_PODS = "{ 10.32.0.0/12, 10.244.0.0/16 }"
_TABLE = "bridge", "weave-e2e"
# The bridge forwards what nodes send to each other. It takes in what they send to their gateway.
# A node sends packets for pods there if it has lost a route. Packets of pods to hosts outside the
# cluster go there, too, but they are not encrypted in any mode.
_RULES = f"""table {" ".join(_TABLE)} {{
  counter unencrypted {{ }}
  counter encrypted {{ }}
  counter to_gateway {{ }}
  chain between {{
    type filter hook forward priority -10;
    udp dport {{ 6785, 6786 }} counter name encrypted accept
    udp dport 6784 counter name unencrypted accept
    udp dport 6783 {IS_VXLAN} counter name unencrypted accept
    ip saddr {_PODS} counter name unencrypted accept
    ip daddr {_PODS} counter name unencrypted
  }}
  chain gateway {{
    type filter hook input priority -10;
    udp dport 6783-6784 {IS_VXLAN} counter name to_gateway accept
    ip daddr {_PODS} counter name to_gateway
  }}
}}"""


@contextmanager
def counting(run: Callable[..., str]) -> Iterator[Callable[[str], int]]:
    """`run` runs a command in the namespace of the bridge, and returns its output.

    The result gives the packets so far: `encrypted` or `unencrypted` between nodes, or unencrypted
    ones `to_gateway`.
    """

    def passed(kind: str) -> int:
        listed = run("nft", "list", "counter", *_TABLE, kind)
        return int(listed.split("packets ")[1].split()[0])

    run("nft", _RULES)
    try:
        yield passed
    finally:
        run("nft", "delete", "table", *_TABLE)
