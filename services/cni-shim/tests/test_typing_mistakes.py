"""Mistakes in a network configuration that was written by hand."""

import pytest

from weave_cni_shim.core.add_options import parse_add_options
from weave_cni_shim.core.config import NetworkConfig
from weave_cni_shim.core.failure import CniError


def parsed(**fields):
    return parse_add_options(NetworkConfig("1.0.0", "weave", fields), "", is_ipam=False)


def test_fields_in_the_wrong_case_are_named():
    assert parsed(MTU=1300, IPAM={}, dns={}, Other=1).misspelt == {"MTU": "mtu", "IPAM": "ipam"}


def test_an_mtu_in_quotes_names_the_quotes():
    with pytest.raises(CniError, match="without quotes"):
        parsed(mtu="1300")
