"""Options of the first release work, and change nothing for setups of later releases."""

from __future__ import annotations

import importlib
import logging
from dataclasses import dataclass
from pathlib import Path

import pytest

from weave_model.options import option
from weave_runtime.configuration.config import ConfigError, describe, load

PREFIXES = {"gossip": "GOSSIP", "ipam": "IPAM", "router": "ROUTER", "cni_shim": "CNI"}
each_service = pytest.mark.parametrize("service", PREFIXES)


def config_of(service):
    return importlib.import_module(f"weave_{service}.config").Config


def said(config):
    return "\n".join(text for _, text in config.notes)


@pytest.fixture
def former(tmp_path):
    return {
        "WEAVE_STATE_DIR": str(tmp_path / "former"),
        "WEAVE_SOCKET_PATH": "/run/former.sock",
        "WEAVE_HTTP_ADDR": "127.0.0.1:7000",
    }


@each_service
def test_former_variables_work_and_name_the_new_ones(service, former):
    config = load(config_of(service), [], former)

    assert [str(config.state_dir), str(config.socket_path), config.http_addr] == [*former.values()]
    for name in ("STATE_DIR", "SOCKET_PATH"):
        assert f"WEAVE_{name} is a former name: set WEAVE_{PREFIXES[service]}_{name}" in said(
            config
        )


@each_service
def test_new_name_and_flag_have_priority(service, former, tmp_path):
    environ = former | {f"WEAVE_{PREFIXES[service]}_STATE_DIR": str(tmp_path)}

    config = load(config_of(service), ["--socket-path=/run/new.sock", "--http-addr="], environ)

    assert (config.state_dir, config.socket_path.name) == (tmp_path, "new.sock")
    assert config.http_addr == ""
    assert "WEAVE_STATE_DIR has no effect here" in said(config)


@each_service
def test_shared_environment_gives_each_port_to_its_owner(service):
    shared = {"WEAVE_HTTP_ADDR": "127.0.0.1:7000", "WEAVE_METRICS_ADDR": ":7001"}

    config = load(config_of(service), [], shared)

    assert (":7000" in describe(config)) == (service == "router")
    assert (":7001" in describe(config)) == (service in ("gossip", "ipam"))
    assert [level for level, _ in config.notes] == [logging.INFO]


def test_overridden_state_dir_leaves_the_port_to_the_router(tmp_path):
    shared = {"WEAVE_STATE_DIR": "/data", "WEAVE_HTTP_ADDR": "127.0.0.1:6784"}

    config = load(config_of("ipam"), [f"--state-dir={tmp_path}"], shared)

    assert config.http_addr == "127.0.0.1:6787"


def test_address_with_the_port_of_a_service_belongs_to_it():
    assert load(config_of("ipam"), [], {"WEAVE_HTTP_ADDR": ":6787"}).http_addr == ":6787"


def test_router_with_its_own_environment_has_the_port_for_metrics(former):
    environ = former | {"WEAVE_METRICS_ADDR": ":7001"}

    assert load(config_of("router"), [], environ).metrics_addr == ":7001"


def test_service_keeps_the_state_that_it_wrote_while_it_ignored_the_variables(former, tmp_path):
    @dataclass(frozen=True, kw_only=True)
    class Config(config_of("ipam")):
        state_dir: Path = option(tmp_path, env="NEW", former_env="WEAVE_STATE_DIR", help="")

    assert load(Config, [], former).state_dir.name == "former"
    (tmp_path / "state.db").touch()

    config = load(Config, [], former)

    assert config == Config()
    assert f"has state in {tmp_path}" in said(config)


def test_error_names_the_former_variable(former):
    with pytest.raises(ConfigError, match='environment WEAVE_HTTP_ADDR is "nonsense"'):
        load(config_of("gossip"), [], former | {"WEAVE_HTTP_ADDR": "nonsense"})


def test_cni_shim_accepts_a_store_and_shows_no_password():
    by_flag = load(config_of("cni_shim"), ["--store-url", "redis://store"], {})
    shared = load(config_of("cni_shim"), [], {"WEAVE_STORE_URL": "redis://:hidden@store"})

    assert "--store-url is a former option: leave it out" in said(by_flag)
    assert shared.notes == ()
    assert "hidden" not in describe(shared)
