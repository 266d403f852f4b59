"""A value for domain names that would stop npc is refused before."""

import pytest

from tests.k8s.rendering import Refused, render


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("nameServers", []),
        ("nameServers", ["10.96.0.0/12"]),
        ("nameServers", ["kube-dns"]),
        ("nameServers", ["fd00:10:96:a"]),
        ("nameServers", ["fd00::10::a"]),
        ("nameGrace", "60"),
        ("clusterDomain", ""),
    ],
)
def test_wrong_value_is_refused(name, value):
    with pytest.raises(Refused, match=name):
        render({"networkPolicy": {name: value}})
