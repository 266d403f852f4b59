"""An unusable option causes an error of one line."""

from __future__ import annotations

import pytest

from weave_router.config import Config, with_implied_options
from weave_runtime.configuration.config import ConfigError, load


@pytest.mark.parametrize(
    ("argument", "message"),
    [
        ("--ipalloc-range=169.254.0.0/16", "169.254.0.0/16 holds link-local addresses"),
        ("--ipalloc-range=fd00::/64,::/64", "::/8"),
        ("--proc-sys=/nonexistent", '--proc-sys is "/nonexistent"'),
        ("--proc-sys=/proc", "expected the host's /proc/sys"),
        ("--resync-interval=0s", "at least 10ms"),
        ("--state-dir=/sys", "interface of the kernel"),
        ("--trusted-subnets=10.0.0.0/8,10.0.1.5/24", "10.0.1.5/24 has host bits set"),
        ("--trusted-subnets=office", "'office' is not an address range"),
        ("--trusted-subnets=" + ",".join(f"10.{n}.0.0/16" for n in range(65)), "at most 64"),
        ("--mtu=100", "576 to 65535"),
    ],
)
def test_config_error_has_the_option_and_the_reason(argument: str, message: str) -> None:
    with pytest.raises(ConfigError) as caught:
        load(Config, [argument], {})

    assert message in str(caught.value)
    assert argument.partition("=")[0].removeprefix("--") in str(caught.value)
    assert "\n" not in str(caught.value)


@pytest.mark.parametrize(
    ("arguments", "environ", "mode"),
    [
        ([], {}, "on"),
        ([], {"WEAVE_ENCRYPTION": ""}, "on"),
        ([], {"WEAVE_PASSWORD_OPTIONAL": "perhaps"}, "on"),
        ([], {"WEAVE_PASSWORD_OPTIONAL": "true"}, "off"),
        ([], {"WEAVE_PASSWORD": "", "WEAVE_ENCRYPTION": "off"}, "off"),
        ([], {"WEAVE_ENCRYPTION": "off"}, "off"),
        (["--encryption=permissive"], {}, "permissive"),
    ],
)
def test_a_secret_turns_encryption_on_unless_a_mode_is_given(
    arguments: list[str], environ: dict[str, str], mode: str
) -> None:
    implied = with_implied_options({"WEAVE_PASSWORD": "quick-sphinx-of-onyx", **environ})

    assert load(Config, arguments, implied).encryption.value == mode


@pytest.mark.parametrize(
    ("secret", "given", "reserves"), [("", "", False), ("onyx", "", True), ("onyx", "false", False)]
)
def test_a_secret_reserves_the_mtu(secret: str, given: str, reserves: bool) -> None:
    environ = {"WEAVE_PASSWORD": secret, "WEAVE_ENCRYPTION": "off", "WEAVE_RESERVE_MTU": given}

    assert load(Config, [], with_implied_options(environ)).reserve_mtu is reserves


def test_an_empty_secret_does_not_turn_encryption_off() -> None:
    with pytest.raises(SystemExit, match="WEAVE_PASSWORD is empty"):
        with_implied_options({"WEAVE_PASSWORD": ""})
