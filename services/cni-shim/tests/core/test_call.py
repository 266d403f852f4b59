"""Environment and identity of a call. Test names have the number of the requirement."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from weave_cni_shim.core.call import Call, Command, parse_call
from weave_cni_shim.core.failure import CniError, Code
from weave_cni_shim.core.frame import Request
from weave_model.attachment import AttachmentKey, ContainerId

ENVIRON = {
    "CNI_COMMAND": "ADD",
    "CNI_CONTAINERID": "c1",
    "CNI_NETNS": "/run/netns/c1",
    "CNI_IFNAME": "eth0",
    "CNI_PATH": "/opt/cni/bin",
}
CONFIG = {"cniVersion": "1.1.0", "name": "weave", "type": "weave-net"}


def parse(environ: Mapping[str, str] = {}, *, without: str = "", **config: Any) -> Call:
    variables = {
        name: value for name, value in (ENVIRON | dict(environ)).items() if name != without
    }
    return parse_call(Request(variables, json.dumps(CONFIG | config).encode()))


def failure(environ: Mapping[str, str] = {}, *, without: str = "", **config: Any) -> CniError:
    with pytest.raises(CniError) as caught:
        parse(environ, without=without, **config)
    return caught.value


def test_parse_call_reads_all_values() -> None:
    call = parse({"CNI_ARGS": "IgnoreUnknown=1", "TRACEPARENT": "00-1-2-01"})

    assert call.command is Command.ADD
    assert call.key == AttachmentKey("weave", ContainerId("c1"), "eth0")
    assert (call.netns, call.arguments, call.traceparent, call.is_ipam) == (
        "/run/netns/c1",
        "IgnoreUnknown=1",
        "00-1-2-01",
        False,
    )


@pytest.mark.parametrize("command", ["ADD", "CHECK"])
@pytest.mark.parametrize("missing", ["CNI_CONTAINERID", "CNI_NETNS", "CNI_IFNAME", "CNI_PATH"])
def test_s03_add_and_check_fail_without_a_variable(command: str, missing: str) -> None:
    error = failure({"CNI_COMMAND": command}, without=missing)

    assert error.code is Code.INVALID_ENVIRONMENT
    assert error.message == f"required env variables [{missing}] missing"


@pytest.mark.parametrize("missing", ["CNI_CONTAINERID", "CNI_IFNAME", "CNI_PATH"])
def test_s03_del_fails_without_a_variable_except_netns(missing: str) -> None:
    assert failure({"CNI_COMMAND": "DEL"}, without=missing).code is Code.INVALID_ENVIRONMENT
    assert parse({"CNI_COMMAND": "DEL"}, without="CNI_NETNS").netns == ""


@pytest.mark.parametrize("command", ["GC", "STATUS"])
def test_s03_gc_and_status_need_only_the_path(command: str) -> None:
    request = Request({"CNI_COMMAND": command, "CNI_PATH": "/x"}, json.dumps(CONFIG).encode())

    assert parse_call(request).command == command
    assert failure({"CNI_COMMAND": command}, without="CNI_PATH").code is Code.INVALID_ENVIRONMENT


def test_s04_error_lists_all_missing_variables() -> None:
    with pytest.raises(CniError, match=r"\[CNI_CONTAINERID,CNI_NETNS,CNI_IFNAME,CNI_PATH\]"):
        parse_call(Request({"CNI_COMMAND": "ADD"}, b""))


def test_s04_empty_variable_counts_as_missing() -> None:
    assert "[CNI_NETNS]" in failure({"CNI_NETNS": ""}).message


@pytest.mark.parametrize("name", ["-c", ".c", "_c", "c/1", "c 1", "c:1", "ü", "c\n", "c\0"])
def test_s05_call_rejects_invalid_container_ids(name: str) -> None:
    error = failure({"CNI_CONTAINERID": name})

    assert error.code is Code.INVALID_ENVIRONMENT
    assert repr(name) in error.message


@pytest.mark.parametrize("name", ["c", "0", "a-b_c.d", "A" * 200])
def test_s05_call_accepts_valid_container_ids(name: str) -> None:
    assert parse({"CNI_CONTAINERID": name}).container_id == name


@pytest.mark.parametrize(
    "name", ["x" * 16, ".", "..", "a/b", "a:b", "a b", "a\t", "a\n", "ä" * 8, "\udcff"]
)
def test_s06_call_rejects_interface_names_that_the_kernel_refuses(name: str) -> None:
    error = failure({"CNI_IFNAME": name})

    assert error.code is Code.INVALID_ENVIRONMENT
    assert repr(name) in error.message


@pytest.mark.parametrize("name", ["eth%d", "100%", "all", "default"])
def test_del_accepts_interface_names_that_add_rejects(name: str) -> None:
    error = failure({"CNI_IFNAME": name})

    assert error.code is Code.INVALID_ENVIRONMENT
    assert repr(name) in error.message
    assert parse({"CNI_COMMAND": "DEL", "CNI_IFNAME": name}).interface == name


@pytest.mark.parametrize("name", ["x" * 15, "eth0.1", "net-1", "..."])
def test_s06_call_accepts_interface_names_that_the_kernel_accepts(name: str) -> None:
    assert parse({"CNI_IFNAME": name}).interface == name


@pytest.mark.parametrize("name", ["-n", "a b", "a/b", "ü"])
def test_s07_call_rejects_invalid_network_names(name: str) -> None:
    error = failure(name=name)

    assert error.code is Code.INVALID_CONFIG
    assert repr(name) in error.message


def test_s07_call_fails_without_a_network_name() -> None:
    assert failure(name="").message == "missing network name"


@pytest.mark.parametrize("stdin", [b"", b"{", b"[]", b"7", b'"x"', b"null", b"\xff\xfe{}", b"{}x"])
def test_s07_call_rejects_stdin_that_is_not_an_object(stdin: bytes) -> None:
    with pytest.raises(CniError) as caught:
        parse_call(Request(ENVIRON, stdin))

    assert caught.value.code is Code.DECODING_FAILURE


@pytest.mark.parametrize(
    "stdin", [b"[" * 100_000, b'{"a":' * 100_000, b'{"mtu":NaN}', b'{"x":1e999}']
)
def test_s07_call_rejects_json_that_breaks_parsers(stdin: bytes) -> None:
    with pytest.raises(CniError) as caught:
        parse_call(Request(ENVIRON, stdin))

    assert caught.value.code is Code.DECODING_FAILURE


@pytest.mark.parametrize("word", ["", "add", "FROBNICATE"])
def test_s08_unknown_command_fails(word: str) -> None:
    error = failure({"CNI_COMMAND": word})

    assert error.code is Code.INVALID_ENVIRONMENT
    assert error.message == f"unknown CNI_COMMAND: {word!r}"


@pytest.mark.parametrize("word", ["1", "true", "TRUE", "True"])
def test_s10_netns_override_accepts_the_same_words_as_go(word: str) -> None:
    assert parse({"CNI_NETNS_OVERRIDE": word}).may_use_own_netns


@pytest.mark.parametrize("word", ["", "0", "false", "no"])
def test_s10_netns_check_applies_without_the_override(word: str) -> None:
    assert not parse({"CNI_NETNS_OVERRIDE": word}).may_use_own_netns


def test_s13_version_accepts_empty_stdin() -> None:
    assert parse_call(Request({"CNI_COMMAND": "VERSION"}, b"")).command is Command.VERSION


@pytest.mark.parametrize("version", ["0.1.0", "0.2.0", "0.5.0", "1.2.0", "2.0.0", "x", ""])
def test_s14_error_lists_both_versions_when_unsupported(version: str) -> None:
    error = failure(cniVersion=version)

    assert error.code is Code.INCOMPATIBLE_VERSION
    assert "'1.1.0'" in error.details
    assert repr(version or "0.1.0") in error.details


@pytest.mark.parametrize("version", ["0.3.0", "0.3.1", "0.4.0", "1.0.0", "1.1.0"])
def test_s14_call_accepts_supported_versions(version: str) -> None:
    assert parse(cniVersion=version).config.cni_version == version


@pytest.mark.parametrize(
    ("command", "version"),
    [("CHECK", "0.3.1"), ("GC", "1.0.0"), ("STATUS", "1.0.0"), ("STATUS", "0.3.0")],
)
def test_s15_call_rejects_a_command_that_its_version_lacks(command: str, version: str) -> None:
    error = failure({"CNI_COMMAND": command}, cniVersion=version)

    assert error.code is Code.INCOMPATIBLE_VERSION
    assert command in error.message


@pytest.mark.parametrize(
    ("command", "version"), [("CHECK", "0.4.0"), ("GC", "1.1.0"), ("STATUS", "1.1.0")]
)
def test_s15_call_accepts_a_command_that_its_version_has(command: str, version: str) -> None:
    assert parse({"CNI_COMMAND": command}, cniVersion=version).command == command


def test_checks_have_the_order_of_the_reference_skeleton() -> None:
    """Environment, then decoding and network name, then identity, then version."""
    variables = {"CNI_CONTAINERID": "-", "CNI_IFNAME": "/"}
    assert failure(variables, without="CNI_PATH", name="-", cniVersion="9").code == 4
    assert failure(variables, name="-", cniVersion="9").code == 7
    assert "CONTAINERID" in failure(variables, cniVersion="9").message
    assert "IFNAME" in failure({"CNI_IFNAME": "/"}, cniVersion="9").message
    assert failure(cniVersion="9").code == 1


@pytest.mark.parametrize("name", ["CNI_NETNS", "CNI_ARGS"])
def test_add_rejects_values_that_are_not_utf8(name: str) -> None:
    assert failure({name: "/run/\udcff"}).code is Code.INVALID_ENVIRONMENT


def test_executable_name_selects_the_ipam_plugin() -> None:
    assert parse({"WEAVE_ARGV0": "weave-ipam"}).is_ipam


@given(
    st.dictionaries(st.sampled_from([*ENVIRON, "CNI_ARGS", "WEAVE_ARGV0"]), st.text(max_size=20)),
    st.binary(max_size=100),
)
def test_parse_call_raises_only_cni_errors(environ: dict[str, str], stdin: bytes) -> None:
    try:
        call = parse_call(Request(ENVIRON | environ, stdin))
    except CniError:
        return
    assert str(call.key).startswith(call.config.name)


JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False) | st.text(max_size=8),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=8), inner),
    max_leaves=8,
)
FIELDS = ("mtu", "ipam", "args", "runtimeConfig", "dns", "prevResult", "ipMasq", "cniVersion")
PARTS = st.fixed_dictionaries(
    {},
    optional={
        "cni": st.fixed_dictionaries({}, optional={"ips": JSON, "mac": JSON}) | JSON,
        "ips": JSON | st.just(["10.32.0.9"]),
        "mac": JSON | st.just("0a:58:0a:20:00:05"),
        "type": JSON | st.just("weave-ipam"),
        "subnet": JSON,
        "gateway": JSON,
        "routes": JSON | st.lists(st.fixed_dictionaries({"dst": JSON}, optional={"gw": JSON})),
        "interfaces": JSON,
    },
)


@pytest.mark.slow
@given(st.dictionaries(st.sampled_from(FIELDS), JSON | PARTS))
def test_add_options_raise_only_cni_errors(config: dict[str, Any]) -> None:
    try:
        call = parse(**config)
        call.add_options()
        call.config.previous()
        call.config.valid_attachments()
    except CniError as error:
        json.loads(error.to_json("1.1.0"))
