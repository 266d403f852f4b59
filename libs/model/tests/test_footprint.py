"""Ports and names follow from the base port."""

import subprocess
import sys

import pytest

from weave_model.footprint import Footprint


def held(of: Footprint) -> list[object]:
    ports = [*of.udp_ports, of.npc_http_port, of.metrics_port, of.log_group]
    return [*ports, of.bridge, of.pod_link_prefix, of.vxlan_devices[0], of.executable]


def test_default_has_the_ports_and_names_of_weave_net() -> None:
    ports = [6783, 6784, 6785, 6786, 6781, 6782, 86]

    assert held(Footprint.parse("")) == [*ports, "weave", "vethwepl", "vxlan-6784", "weave-net"]


@pytest.mark.parametrize("port", ["1024", "6774", "6793", "65530"])
def test_another_port_shares_nothing_with_the_default(port: str) -> None:
    assert {*held(Footprint()), *range(6780, 6793)}.isdisjoint(held(Footprint.parse(port)))


@pytest.mark.parametrize("port", ["0", "1023", "6775", "6784", "6792", "65531", "-1", "tcp://a:1"])
def test_parse_refuses_an_unusable_port(port: str) -> None:
    with pytest.raises(ValueError, match="use 6783, 1024 to 6774 or 6793 to 65530"):
        Footprint.parse(port)


def test_process_ends_with_one_line_when_the_variable_is_wrong() -> None:
    command = [sys.executable, "-c", "import weave_model.footprint"]

    done = subprocess.run(
        command, env={"WEAVE_BASE_PORT": "x"}, capture_output=True, text=True, check=False
    )

    assert done.returncode == 1
    assert done.stderr.startswith("WEAVE_BASE_PORT: 'x' is not a port")
