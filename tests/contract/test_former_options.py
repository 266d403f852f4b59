"""A variable that once named the state directory never lets a service start with empty state."""

from __future__ import annotations

import importlib

import pytest

from weave_runtime.configuration.config import ConfigError, describe, load, load_or_exit

PREFIXES = {"gossip": "GOSSIP", "ipam": "IPAM", "router": "ROUTER", "cni_shim": "CNI"}
each_service = pytest.mark.parametrize("service", PREFIXES)
FORMER = {"WEAVE_STATE_DIR": "/data/weave"}


def config_of(service):
    return importlib.import_module(f"weave_{service}.config").Config


@each_service
def test_former_state_dir_is_refused_with_the_new_name(service):
    with pytest.raises(
        ConfigError, match=f"no longer read: set WEAVE_{PREFIXES[service]}_STATE_DIR"
    ):
        load(config_of(service), [], FORMER)


@each_service
def test_service_starts_if_the_new_name_or_the_flag_gives_the_state_dir(service, tmp_path):
    renamed = FORMER | {f"WEAVE_{PREFIXES[service]}_STATE_DIR": str(tmp_path)}

    assert load(config_of(service), [], renamed).state_dir == tmp_path
    assert load(config_of(service), [f"--state-dir={tmp_path}"], FORMER).state_dir == tmp_path


def test_service_that_never_read_the_former_state_dir_starts():
    assert load(config_of("host"), [], FORMER) == load(config_of("host"), [], {})


def test_former_socket_path_gets_a_warning():
    config = load_or_exit(config_of("ipam"), [], {"WEAVE_SOCKET_PATH": "/run/a.sock"}, prog="")

    assert config.socket_path.name == "api.sock"
    assert "'WEAVE_SOCKET_PATH' has no effect" in config.notes[0]


@each_service
def test_shared_environment_gives_each_port_to_its_owner(service):
    shared = {"WEAVE_HTTP_ADDR": "127.0.0.1:7000", "WEAVE_METRICS_ADDR": ":7001"}

    config = load(config_of(service), [], shared)

    assert (":7000" in describe(config)) == (service == "router")
    assert (":7001" in describe(config)) == (service in ("gossip", "ipam"))
