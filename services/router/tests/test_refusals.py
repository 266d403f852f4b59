"""What follows when the kernel refuses to change a link."""

import errno
from dataclasses import replace

import pytest

from weave_model.prefix import Family, Prefix
from weave_router.core.changes.diff import Change
from weave_router.core.state import Link, LinkKind, Vxlan
from weave_router.kernel.api import Failed
from weave_router.reconcile.refusals import unchangeable_tunnels


@pytest.mark.parametrize("kind", LinkKind)
@pytest.mark.parametrize("code", [errno.EOPNOTSUPP, errno.EINVAL, errno.ENOMEM])
def test_only_a_tunnel_with_a_lasting_refusal_is_created_again(kind, code):
    link = Link("a", kind, b"", 1450)

    found = unchangeable_tunnels([Failed(Change(link, replace(link, mtu=1390)), "", code)])

    assert found == ({link} if kind is LinkKind.VXLAN and code != errno.ENOMEM else set())


def test_text_names_the_setting_of_a_tunnel():
    vxlan = Vxlan(6784, 6784, Family.IPV4, None)
    link = Link("a", LinkKind.VXLAN, b"", 1450, vxlan=vxlan)
    wanted = replace(link, mtu=1390, vxlan=replace(vxlan, local=Prefix.parse("10.99.0.1")))

    assert str(Change(link, wanted)) == (
        "link a was wrong (mtu 1450 instead of 1390, local none instead of 10.99.0.1/32)"
    )
