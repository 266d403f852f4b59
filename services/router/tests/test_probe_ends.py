"""How tunnels are probed if one end has no IPv6."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

import pytest

from services.router.tests.test_plan import BASE, OTHER, PEERS, THIRD
from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_router.core import naming
from weave_router.core.planner import plan, switches
from weave_router.core.planner.inputs import Endpoint, Options
from weave_router.core.planner.probe_ends import probe_ends
from weave_router.core.state import KernelState, Neighbour

OVERLAY = Prefix.parse("10.40.0.1")
WITHOUT = replace(BASE.options, has_ipv6=False)


@pytest.mark.parametrize(
    ("options", "endpoint", "address"),
    [
        (BASE.options, None, naming.tunnel_link_local(OTHER)),
        (BASE.options, Endpoint((OVERLAY,), 1450), naming.tunnel_link_local(OTHER)),
        (BASE.options, Endpoint((OVERLAY,), 1450, has_ipv6=False), OVERLAY),
        (BASE.options, Endpoint((OVERLAY,), 1200), OVERLAY),
        (WITHOUT, Endpoint((OVERLAY,), 1450), OVERLAY),
        (WITHOUT, None, None),
        # An address outside the range cannot belong to the peer.
        (WITHOUT, Endpoint((Prefix.parse("10.99.0.3"),), 1450), None),
    ],
)
def test_probe_ends_use_a_family_that_both_ends_have(
    options: Options, endpoint: Endpoint | None, address: Prefix | None
) -> None:
    endpoints: Mapping[PeerName, Endpoint] = {} if endpoint is None else {OTHER: endpoint}

    ends = probe_ends(options, PEERS, endpoints)

    assert ends.get(OTHER) == (None if address is None else ("vxlan-6784", address))


def test_probe_ends_have_one_neighbour_when_two_peers_claim_an_address() -> None:
    named = Endpoint((OVERLAY,), 1450)

    ends = probe_ends(WITHOUT, PEERS, {OTHER: named, THIRD: named})
    paths = {name: replace(path, probe=ends.get(name)) for name, path in BASE.paths.items()}
    desired = plan.plan(replace(BASE, options=WITHOUT, paths=paths), KernelState())

    entry = Neighbour("vxlan-6784", OVERLAY, naming.tunnel_mac(OTHER))
    assert [n for n in desired.neighbours if n.address == OVERLAY] == [entry]


def test_plan_has_no_ipv6_objects_when_the_kernel_lacks_ipv6() -> None:
    desired = plan.plan(replace(BASE, options=WITHOUT), KernelState())

    assert not [path for path in switches.paths(WITHOUT) if "ipv6" in path]
    assert not [str(each) for each in desired.sysctls if "ipv6" in each.path]
    assert not [str(each) for each in desired.addresses if ":" in str(each.prefix)]
    assert not [str(each) for each in desired.neighbours if ":" in str(each.address)]
