"""The router stops while connections take the fast path. Then some fall idle, and some are reset.

Their conntrack entries show what would happen after five minutes and after five days.
"""

import contextlib

from tests.disturbances.transfers import connection
from tests.kernel.fast_path import acknowledge_two_at_once, begin_slowly
from tests.lab.spaces import host, inside

_IDLE_PORT, _RESET_PORT = 8082, 8083
_DAY_S = 24 * 3600
# It replaces the router's timeout policy. When it is deleted, the entries have none.
_OTHER_POLICY = f"""
table inet other_policy {{
  ct timeout v4 {{ protocol tcp; l3proto ip; policy = {{ unack : 300 }}; }}
  ct timeout v6 {{ protocol tcp; l3proto ip6; policy = {{ unack : 300 }}; }}
  chain c {{
    type filter hook forward priority 10
    meta nfproto ipv4 tcp dport {_IDLE_PORT} ct timeout set "v4"
    meta nfproto ipv6 tcp dport {_IDLE_PORT} ct timeout set "v6"
  }}
}}
"""


class PlannedStop:
    def __init__(self, site):
        self._site = site
        self._stack = contextlib.ExitStack()
        self._idle, self._reset = [], []
        # The ports of both ends.
        self._must_stay, self._must_end = [], []

    def prepare(self):
        node = host(self._site.node)
        node.run("nft", _OTHER_POLICY)
        self._idle, self._reset = self._open(_IDLE_PORT), self._open(_RESET_PORT)
        node.run("nft", "delete table inet other_policy")
        begin_slowly(self._idle + self._reset)

    def begin(self):
        # Another disturbance may have killed the router, which is no planned stop.
        if not self._site.node.service_process("router"):
            return
        self._site.node.stop("router")
        for near, far in self._idle:
            # If another disturbance stops its packets, it is not idle.
            with contextlib.suppress(OSError):
                acknowledge_two_at_once(near, far)
                self._must_stay.append(_ports(near))
        for near, _ in self._reset:
            self._must_end.append(_ports(near))
            near.close()

    def end(self):
        self.close()
        self._site.node.start("router")

    def close(self):
        self._must_stay, self._must_end = [], []
        self._stack.close()

    def fault(self):
        """Empty if all entries are right, or if the router has not been stopped."""
        if not self._must_end:
            return ""
        entries = host(self._site.node).run("cat", "/proc/net/nf_conntrack").splitlines()
        for entry in (each for each in entries if "ESTABLISHED" in each):
            if any(ports in entry for ports in self._must_end):
                return f"it stays after a reset: {entry}"
            if any(ports in entry for ports in self._must_stay) and int(entry.split()[4]) < _DAY_S:
                return f"it ends too soon: {entry}"
        return ""

    def _open(self, port):
        client, server = (self._site.pods[name] for name in ("web-1", "db-1"))
        return [
            self._stack.enter_context(connection(inside(client), inside(server), (address, port)))
            for address in server.addresses
        ]


def _ports(near):
    return f"sport={near.getsockname()[1]} dport={near.getpeername()[1]} "
