"""Options with ports, sockets and URLs."""

from __future__ import annotations

from pathlib import Path

import pytest

from weave_runtime.configuration.addresses import hide_password, split_port
from weave_runtime.configuration.config import ConfigError, load
from weave_runtime.lifecycle.options import StoreOptions

ENVIRONMENT = {"WEAVE_SOCKET_PATH": "/run/x/api.sock", "WEAVE_STATE_DIR": "/var/lib/x"}


@pytest.mark.parametrize(
    "flag",
    [
        *("--http-addr=6782", "--http-addr=host", "--http-addr=127.0.0.1:65536"),
        *("--socket-path=/", "--socket-path=", "--socket-path=/proc/x.sock", "--socket-path=/tmp"),
        f"--socket-path=/run/{'x' * 107}",
        *("--store-url=http://host", "--store-url=redis://", "--store-url=redis://host:99999"),
        *("--store-url=redis://host:port", "--store-url=redis://host/name", "--store-url=/file"),
        *("--otlp-endpoint=ftp://host:4317", "--otlp-endpoint=http://host:99999"),
    ],
)
def test_error_names_the_option_of_an_invalid_address(flag: str) -> None:
    name, _, value = flag.removeprefix("--").partition("=")

    with pytest.raises(ConfigError) as caught:
        load(StoreOptions, [flag], ENVIRONMENT)

    assert str(caught.value).startswith(f"option {name}: flag --{name} is ")
    assert value in str(caught.value)


@pytest.mark.parametrize(
    "flag",
    [
        *("--http-addr=", "--http-addr=:6782", "--http-addr=[::1]:6782"),
        *("--store-url=unix:///run/redis@1.sock?db=2", "--store-url=rediss://host:6380/1"),
        *("--otlp-endpoint=collector:4317", "--otlp-endpoint=https://collector:4317"),
    ],
)
def test_address_can_have_any_usual_form(flag: str) -> None:
    load(StoreOptions, [flag], ENVIRONMENT)


def test_port_is_split_from_an_address_in_brackets() -> None:
    assert split_port("[::1]:80") == ("::1", 80)


@pytest.mark.parametrize(
    "url",
    [
        "redis://u:s3cret@[host",
        "redis://u:s3cret@host:port",
        "redis://:s3/cret@host",
        "redis://:s3#cret@host",
        "redis://host/0?password=s3cret",
        "unix:///run/redis.sock?db=1&password=s3cret",
    ],
)
def test_password_is_hidden_at_any_position(url: str) -> None:
    assert "s3" not in hide_password(url)
    with pytest.raises(ConfigError) as caught:
        load(StoreOptions, ["--store-url", url], ENVIRONMENT)
    assert "s3" not in str(caught.value)


@pytest.mark.parametrize(
    "url", ["", "redis://host:1/0", "unix:///run/redis.sock", "unix:///run/a@b.sock", "redis://[h"]
)
def test_url_without_a_password_is_unchanged(url: str) -> None:
    assert hide_password(url) == url


def test_error_does_not_contain_a_password_from_the_environment() -> None:
    url = "redis://:s3/cret@host"

    with pytest.raises(ConfigError) as caught:
        load(StoreOptions, [], {**ENVIRONMENT, "WEAVE_STORE_URL": url})

    assert "cret" not in str(caught.value)


def test_path_of_the_socket_is_kept(tmp_path: Path) -> None:
    given = load(StoreOptions, [f"--socket-path={tmp_path}/a.sock"], ENVIRONMENT)

    assert given.socket_path == tmp_path / "a.sock"
