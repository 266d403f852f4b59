"""An unusable option causes an error of one line."""

from __future__ import annotations

import pytest

from weave_cni_shim.config import Config
from weave_runtime.configuration.config import ConfigError, load


@pytest.mark.parametrize(
    ("argument", "message"),
    [
        ("--conf-dir=/proc", "interface of the kernel"),
        ("--bin-dir=/", "expected a folder below /"),
        ("--add-timeout=0s", "at least 10ms"),
        ("--collect-interval=0s", "at least 10ms"),
        ("--chain=unknown", "expected one of"),
        ("--chain=none,portmap", "name each plugin once, and none alone"),
        ("--chain=portmap,portmap", "name each plugin once"),
        ("--exec-socket=/proc/exec.sock", "interface of the kernel"),
    ],
)
def test_config_error_has_the_option_and_the_reason(argument: str, message: str) -> None:
    with pytest.raises(ConfigError) as caught:
        load(Config, [argument], {})

    assert message in str(caught.value)
    assert argument.partition("=")[0].removeprefix("--") in str(caught.value)
    assert "\n" not in str(caught.value)
