"""Finds the peers whose ports need a trial. No I/O, no clock."""

from __future__ import annotations

from weave_model.peer import PeerName
from weave_router.core.encryption import Stage
from weave_router.core.paths.liveness import State
from weave_router.core.paths.own_encryption import OwnEncryption
from weave_router.core.paths.port_choice import Way
from weave_router.core.paths.port_trials import Aim
from weave_router.core.paths.prober import Verdict
from weave_router.core.planner.peer_path import PeerPath
from weave_router.core.rules.closed_ports import SPARE_PORT, TUNNEL_PORT, wireguard_port


def way(
    name: PeerName, path: PeerPath, verdict: Verdict, own: OwnEncryption, *, is_present: bool
) -> Way | None:
    """What the port probes of a peer test. None: it needs none, or cannot have any."""
    endpoint, is_down = path.endpoint, verdict.state is State.DOWN
    is_suspect = is_present and (is_down or verdict.is_in_doubt)
    is_tcp = is_present and own.takes_tcp(name)
    is_moved = endpoint is not None and endpoint.port == SPARE_PORT
    if not (is_moved or is_suspect or is_tcp) or not path.ends:
        return None
    if not path.stage.is_encrypted:
        # A trusted pair is encrypted again if its port is blocked.
        way = Way(Aim(path.ends[0].address, TUNNEL_PORT), is_moved, is_down)
        return way if path.stage in (Stage.LISTEN, Stage.TRY) else None
    # During a key rotation both devices would return, and only the port of one is tested.
    port, may_return = wireguard_port(own.round_of(name)), len(own.names) == 1
    if is_tcp:
        way = Way(Aim(path.ends[0].address, port), False, is_down, is_by_tcp=True)
        return way if may_return else None
    # Behind NAT, the endpoint has another address than the peer.
    if endpoint is None or endpoint.host not in path.underlay or (is_down and not is_present):
        return None
    return Way(Aim(endpoint.host, port), is_moved and may_return, is_down)
