"""Which pods an entry of the option gateway-pods means."""

from __future__ import annotations

import pytest

from weave_model.attachment import Workload
from weave_router.config import Config
from weave_router.core.gateways import networks_behind
from weave_runtime.configuration.config import ConfigError, load


def test_only_the_named_namespace_gets_the_networks():
    variables = {"WEAVE_GATEWAY_PODS": "vpn/gw-*=172.29.0.0/24,vpn/gw-1=fd29::/64"}
    gateways = load(Config, [], variables).gateway_pods
    pods = ("vpn", "gw-1"), ("vpn", "gw-2"), ("vpn", "web"), ("shop", "gw-1"), ("", "vpn/gw-1")

    assert [len(networks_behind(Workload(*pod), gateways)) for pod in pods] == [2, 1, 0, 0, 0]


@pytest.mark.parametrize("text", ["*/gw=172.29.0.0/24", "gw=172.29.0.0/24", "vpn/gw", "vpn/gw=lan"])
def test_bad_entry_is_refused(text):
    with pytest.raises(ConfigError, match="WEAVE_GATEWAY_PODS"):
        load(Config, [], {"WEAVE_GATEWAY_PODS": text})
