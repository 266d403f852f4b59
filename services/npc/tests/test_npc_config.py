"""What npc is told and cannot use is named in one line."""

from __future__ import annotations

import pytest

from weave_npc.config import Config
from weave_runtime.configuration.config import ConfigError, load


@pytest.mark.parametrize(
    ("argument", "message"),
    [
        ("--verify-interval=0s", "at least 10ms"),
        ("--unknown-pods=maybe", "expected one of retry, isolate, open"),
        ("--http-addr=6781", "expected host:port"),
    ],
)
def test_config_error_has_the_option_and_the_reason(argument: str, message: str) -> None:
    option, _, value = argument.removeprefix("--").partition("=")

    with pytest.raises(ConfigError) as caught:
        load(Config, [argument], {"WEAVE_KUBE_NODE": "n1"})

    assert str(caught.value).startswith(f'option {option}: flag --{option} is "{value}"')
    assert message in str(caught.value)


def test_config_refuses_pods_from_the_mesh_during_a_migration() -> None:
    environ = {"WEAVE_KUBE_NODE": "n1", "WEAVE_MIGRATION_FROM": "10.32.0.0/12"}

    with pytest.raises(ConfigError, match="use api during a migration"):
        load(Config, ["--pod-source=mesh"], environ)
