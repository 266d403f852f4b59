"""What an ADD requests, from configuration and CNI_ARGS."""

from __future__ import annotations

from typing import Any

import pytest

from weave_cni_shim.core.add_options import AddOptions, parse_add_options, parse_mac
from weave_cni_shim.core.config import NetworkConfig
from weave_cni_shim.core.failure import CniError, Code
from weave_model.attachment import Route, Workload
from weave_model.host_ports import HostPort
from weave_model.prefix import Prefix


def options(arguments: str = "", *, is_ipam: bool = False, **raw: Any) -> AddOptions:
    return parse_add_options(NetworkConfig("1.1.0", "weave", raw), arguments, is_ipam=is_ipam)


def failure(arguments: str = "", **raw: Any) -> CniError:
    with pytest.raises(CniError) as caught:
        options(arguments, **raw)
    return caught.value


def prefixes(*words: str) -> tuple[Prefix, ...]:
    return tuple(map(Prefix.parse, words))


def test_add_options_are_empty_without_requests() -> None:
    assert options() == AddOptions()


def test_add_options_have_host_ports_that_no_plugin_maps() -> None:
    mappings = [{"hostPort": 8080, "containerPort": 80}, {"hostPort": 0, "containerPort": 81}]

    assert options(runtimeConfig={"portMappings": mappings}).lost_ports == (8080,)


def test_s09_add_options_have_the_name_of_the_pod() -> None:
    """The arguments that the CRI passes. IgnoreUnknown comes before unknown fields."""
    arguments = (
        "IgnoreUnknown=1;K8S_POD_NAMESPACE=shop;K8S_POD_NAME=cart-0;"
        "K8S_POD_INFRA_CONTAINER_ID=c1;K8S_POD_UID=u-1;FUTURE=x"
    )

    assert options(arguments).workload == Workload("shop", "cart-0", "u-1")


def test_s09_unknown_arguments_fail_without_ignore_unknown() -> None:
    error = failure("FUTURE=x;IP=10.32.0.1")

    assert error.code is Code.INVALID_ENVIRONMENT
    assert "['FUTURE']" in error.message
    assert "['FUTURE']" in failure("FUTURE=x;IgnoreUnknown=0").message


@pytest.mark.parametrize("text", ["IP", "IP=10.32.0.1;nonsense"])
def test_s09_argument_without_a_value_fails(text: str) -> None:
    assert "invalid pair" in failure(text).message


def test_s09_address_can_be_requested_in_three_places() -> None:
    args = {"cni": {"ips": ["10.32.0.1"]}}
    runtime = {"ips": ["10.32.0.2/12", "fd00::2"]}

    assert options("IP=10.32.0.3").requested == prefixes("10.32.0.3")
    assert options(runtimeConfig=runtime).requested == prefixes("10.32.0.2", "fd00::2")
    assert options(args=args).requested == prefixes("10.32.0.1")


def test_s09_args_have_priority_over_runtime_config_and_cni_args() -> None:
    args = {"cni": {"ips": ["10.32.0.1"]}}
    runtime = {"ips": ["10.32.0.2"]}

    both = options("IP=10.32.0.3", runtimeConfig=runtime)
    assert both.requested == prefixes("10.32.0.2")
    every = options("IP=10.32.0.3", runtimeConfig=runtime, args=args)
    assert every.requested == prefixes("10.32.0.1")


def test_mac_can_be_requested_in_the_same_places() -> None:
    args = {"cni": {"mac": "02:00:00:00:00:01"}}
    runtime = {"mac": "02:00:00:00:00:02"}

    assert options("MAC=02:00:00:00:00:03").mac == b"\x02\0\0\0\0\x03"
    assert options("MAC=02:00:00:00:00:03", runtimeConfig=runtime).mac == b"\x02\0\0\0\0\x02"
    assert options(runtimeConfig=runtime, args=args).mac == b"\x02\0\0\0\0\x01"


@pytest.mark.parametrize("word", ["x", "02:00", "01:00:00:00:00:01", "02:00:00:00:00:00:01"])
def test_add_options_reject_an_impossible_mac(word: str) -> None:
    assert failure(runtimeConfig={"mac": word}).code is Code.INVALID_CONFIG
    assert failure(f"MAC={word}").code is Code.INVALID_ENVIRONMENT
    with pytest.raises(ValueError, match=word):
        parse_mac(word)


@pytest.mark.parametrize("word", ["x", "10.32.0.256", "10.32.0.1.1"])
def test_add_options_reject_an_invalid_address(word: str) -> None:
    by_config = failure(runtimeConfig={"ips": [word]})
    by_argument = failure(f"IP={word}")

    assert (by_config.code, by_argument.code) == (Code.INVALID_CONFIG, Code.INVALID_ENVIRONMENT)
    assert word in by_config.message
    assert word in by_argument.message


@pytest.mark.parametrize(
    "raw",
    [
        {"args": []},
        {"args": {"cni": 7}},
        {"runtimeConfig": "x"},
        {"runtimeConfig": {"ips": "10.32.0.1"}},
        {"runtimeConfig": {"mac": 7}},
        {"dns": []},
        {"ipam": "x"},
        {"ipam": {"subnet": 7}},
        {"ipam": {"routes": {}}},
    ],
)
def test_add_options_fail_for_a_field_of_another_type(raw: Any) -> None:
    assert failure(**raw).code is Code.DECODING_FAILURE


@pytest.mark.parametrize("field", ["isGateway", "ipMasq"])
def test_s25_fields_of_replaced_plugins_fail_with_key_and_value(field: Any) -> None:
    error = failure("", **{field: True})

    assert error.code is Code.UNSUPPORTED_FIELD
    assert f"{field}=True" in error.message
    assert options("", **{field: False}) == AddOptions()


def test_s25_unknown_ipam_fields_fail_with_key_and_value() -> None:
    error = failure(ipam={"type": "weave-ipam", "ranges": [7]})

    assert error.code is Code.UNSUPPORTED_FIELD
    assert "ipam.ranges=[7]" in error.message


def test_s50_ipam_plugin_ignores_fields_of_the_main_plugin() -> None:
    found = options(is_ipam=True, isGateway=True, ipMasq=True, mtu=9, ipam={"type": "weave-ipam"})

    assert found == AddOptions()


def test_s51_fields_of_another_ipam_plugin_are_ignored() -> None:
    assert options(ipam={"type": "host-local", "ranges": 7, "routes": "x"}) == AddOptions()


@pytest.mark.parametrize("value", [575, 65536, -1, "1400", 1400.5, True])
def test_add_options_reject_an_impossible_mtu(value: Any) -> None:
    error = failure(mtu=value)

    assert error.code is Code.INVALID_CONFIG
    assert repr(value) in error.message


@pytest.mark.parametrize("value", [576, 1400, 65535])
def test_add_options_accept_a_possible_mtu(value: int) -> None:
    assert options(mtu=value).mtu == value


@pytest.mark.parametrize("value", [0, None])
def test_add_options_have_mtu_0_when_none_is_set(value: Any) -> None:
    assert options(mtu=value).mtu == 0


def test_add_options_accept_a_subnet_and_gateway_per_family() -> None:
    ipam = {"subnet": "10.32.1.0/24, fd00:1::/64", "gateway": "10.32.1.1,fd00:1::1"}

    found = options(ipam=ipam)

    assert found.subnets == prefixes("10.32.1.0/24", "fd00:1::/64")
    assert found.gateways == prefixes("10.32.1.1", "fd00:1::1")


def test_add_options_reject_a_subnet_with_host_bits() -> None:
    assert "10.32.1.1/24" in failure(ipam={"subnet": "10.32.1.1/24"}).message


def test_add_options_distinguish_given_default_and_no_routes() -> None:
    routes = [{"dst": "0.0.0.0/0"}, {"dst": "192.0.2.0/24", "gw": "10.32.0.1"}]

    assert options(ipam={"routes": routes}).routes == (
        Route(Prefix.parse("0.0.0.0/0")),
        Route(Prefix.parse("192.0.2.0/24"), Prefix.parse("10.32.0.1")),
    )
    assert options(ipam={"routes": []}).routes == ()
    assert options(ipam={}).routes is None


@pytest.mark.parametrize("entry", [7, {}, {"dst": "x"}, {"dst": "0.0.0.0/0", "gw": "x"}])
def test_add_options_reject_a_route_without_a_destination(entry: Any) -> None:
    assert failure(ipam={"routes": [entry]}).code is Code.INVALID_CONFIG


def test_add_options_pass_dns_on_unchanged() -> None:
    dns = {"nameservers": ["10.96.0.10"], "future": 1}

    assert options(dns=dns).dns == dns


def test_host_ports_are_read_as_containerd_writes_them() -> None:
    mapping = {"HostPort": 53, "ContainerPort": 5353, "Protocol": "UDP", "HostIP": "fd00::1"}

    read = options(keepHostPorts=True, runtimeConfig={"portMappings": [mapping]})

    assert (read.host_ports, read.lost_ports) == ((HostPort("udp", "fd00::1", 53, 5353),), ())


@pytest.mark.parametrize(
    "wrong", [{"hostPort": 65536}, {"containerPort": "80"}, {"protocol": "icmp"}, {"hostIP": "a"}]
)
def test_host_port_that_no_rule_can_have_is_refused(wrong: dict[str, object]) -> None:
    mapping = {"hostPort": 80, "containerPort": 80} | wrong

    with pytest.raises(CniError, match="portMappings"):
        options(keepHostPorts=True, runtimeConfig={"portMappings": [mapping]})
