"""Options are accepted, or refused with one clear line."""

from __future__ import annotations

from pathlib import Path

import pytest

from weave_gossip.config import Config
from weave_model.peer import PeerName
from weave_model.target import Target
from weave_runtime.configuration.config import ConfigError, describe, load


def test_config_has_the_defaults_of_weave_net() -> None:
    config = load(Config, [], {})

    assert (config.port, config.conn_limit, config.peers, config.no_discovery) == (
        6783,
        30,
        (),
        False,
    )
    assert config.http_addr == "127.0.0.1:6786"
    assert config.socket_path == Path("/run/weave/gossip/api.sock")
    assert config.shown_nickname


def test_config_reads_the_environment_of_weave_net() -> None:
    environ = {
        "KUBE_PEERS": "10.0.0.1 10.0.0.2",
        "CONN_LIMIT": "200",
        "IPALLOC_RANGE": "10.32.0.0/12",
        "WEAVE_PASSWORD": "quick-sphinx-of-onyx",
    }

    config = load(Config, [], environ)

    assert config.targets == (Target("10.0.0.1", 6783), Target("10.0.0.2", 6783))
    assert config.conn_limit == 200
    assert config.universes == ("10.32.0.0/12",)
    assert config.password_set == ("quick-sphinx-of-onyx",)


def test_config_reads_peers_from_arguments_without_duplicates() -> None:
    config = load(Config, ["--port", "7000", "a.example", "10.0.0.1:9", "a.example:7000"], {})

    assert config.targets == (Target("a.example", 7000), Target("10.0.0.1", 9))


def test_config_reads_name_and_ranges_of_both_families() -> None:
    argv = ["--name", "7a:9f:c0:d4:b8:39", "--ipalloc-range", "fd00::/64,10.0.0.0/8"]

    config = load(Config, argv, {})

    assert config.name == PeerName.parse("7a:9f:c0:d4:b8:39")
    assert config.universes == ("10.0.0.0/8", "fd00::/64")


def test_config_hides_passwords(tmp_path: Path) -> None:
    (tmp_path / "new").write_text("n3w-s3cret-0f-all\n")

    config = load(
        Config, ["--password-file", str(tmp_path / "new")], {"WEAVE_PASSWORD_PREVIOUS": "0ld"}
    )

    assert config.password_set == ("n3w-s3cret-0f-all", "0ld")
    for text in (describe(config), repr(config)):
        assert "s3cret" not in text
        assert "0ld" not in text


def test_secret_is_the_same_in_a_file_and_in_the_environment(tmp_path: Path) -> None:
    """A Secret that was made from a file ends with a line break. The chart passes the current one
    as a file, and the previous one in the environment."""
    old, new = "n0-s3cret-any-more\n", "n3w-s3cret-0f-all\n"
    (tmp_path / "old").write_text(old)
    (tmp_path / "new").write_text(new)

    before = load(Config, ["--password-file", str(tmp_path / "old")], {})
    during = load(
        Config, ["--password-file", str(tmp_path / "new")], {"WEAVE_PASSWORD_PREVIOUS": old}
    )

    assert before.password in during.password_set


def test_config_hides_the_redis_password() -> None:
    url = "redis://u:s3cret@redis:6379/1"

    config = load(Config, [], {"WEAVE_COORDINATION": url})

    assert "s3cret" not in describe(config) + repr(config)
    assert config.coordination == url


@pytest.mark.parametrize("option", ["coordination", "store-url"])
def test_config_refuses_a_password_in_an_argument_without_showing_it(option: str) -> None:
    """Every process of the machine can read /proc/*/cmdline."""
    with pytest.raises(ConfigError, match="in the environment instead") as caught:
        load(Config, [f"--{option}=redis://u:s3cret@redis:6379/1"], {})

    assert "s3cret" not in str(caught.value)


@pytest.mark.parametrize(
    ("argv", "message"),
    [
        (["--name", "x"], "flag --name is \"x\": 'x' is not a peer name"),
        (["--name", "00:00:00:00:00:00"], "is reserved"),
        (["--port", "0"], 'flag --port is "0": expected a port between 1 and 65535'),
        (["--port", "70000"], "expected a port between 1 and 65535"),
        (["--host", "eth0"], "'eth0' is not an IP address"),
        (["--underlay-address", "10.0.0.256"], "'10.0.0.256' is not an IP address"),
        (["--conn-limit", "-1"], "expected a whole number of at least 0"),
        (
            ["--ipalloc-range", "10.32.0.1/12"],
            "'10.32.0.1/12' is not an address range in CIDR form",
        ),
        (["--ipalloc-range", "10.32.0.0/31"], "at least 4 are needed"),
        (["--ipalloc-range", "10.0.0.0/8,11.0.0.0/8"], "one range per family"),
        (["--coordination", "etcd://x"], "expected file:/PATH, redis://HOST"),
        (["--coordination", "file:/"], "not a directory"),
        (["--coordination", "redis://host:99999"], "expected redis://HOST"),
        (["--coordination", "file:relative"], "expected file:/PATH, redis://HOST"),
        (["10.0.0.256"], "'10.0.0.256' is not a peer address"),
        (["a:b:c"], "'a:b:c' is not a peer address"),
        (["host:99999"], "has a port that is not between 1 and 65535"),
        (["--resume", "10.0.0.1"], "--resume dials the peers of the last run, so give no others"),
        (["--nickname", "a\nb"], "printable"),
        (["--name", "ff:ff:ff:ff:ff:ff"], "ff:ff:ff:ff:ff:ff is the address of a group"),
        (["--underlay-address", "127.0.0.1"], "no other node can reach 127.0.0.1"),
        (["--underlay-address", "10.0.0.1,fe80::1"], "no other node can reach fe80::1"),
        (
            ["--underlay-address=fd00::7", "--ipalloc-range=10.32.0.0/12,fd00::/64"],
            "option underlay-address: fd00::7/128 is inside the address range of pods, fd00::/64",
        ),
        (["--host", "224.0.0.1"], "224.0.0.1 is not the address of a single host"),
        (["--ipalloc-range", "224.0.0.0/16"], "224.0.0.0/4 holds multicast addresses"),
        (["--conn-limit", "1"], "expected 0 (no limit) or at least 2"),
        (["exa mple"], "'exa mple' is not a peer address"),
        (["--peers=exa mple"], "'exa mple' is not a peer address"),
        (["0.0.0.0"], "0.0.0.0 is not a peer address"),
        (["[ff02::1]:6783"], "ff02::1 is not a peer address"),
        (["255.255.255.255"], "255.255.255.255 is not a peer address"),
        (["--unknown"], "unknown flag --unknown"),
    ],
)
def test_config_reports_an_invalid_value_in_one_line(argv: list[str], message: str) -> None:
    with pytest.raises(ConfigError) as caught:
        load(Config, argv, {})

    assert message in str(caught.value)
    assert "\n" not in str(caught.value)


@pytest.mark.parametrize(
    ("environ", "message"),
    [
        ({"WEAVE_PASSWORD_PREVIOUS": "a"}, "set password, too"),
        (
            {"WEAVE_PASSWORD": "12345678", "WEAVE_PASSWORD_PREVIOUS": "12345678"},
            "must differ from password",
        ),
        ({"WEAVE_PASSWORD": "a"}, "easy to guess; expected at least 16 random characters"),
        ({"WEAVE_PASSWORD": "a" * 40}, "easy to guess"),
        ({"WEAVE_PASSWORD": "  \t "}, "option password: .* not a blank text"),
        (
            {"WEAVE_PASSWORD": "12345678", "WEAVE_PASSWORD_PREVIOUS": " "},
            "previous: .* not a blank text",
        ),
    ],
)
def test_config_refuses_unusable_secrets(environ: dict[str, str], message: str) -> None:
    with pytest.raises(ConfigError, match=message):
        load(Config, [], environ)


def test_config_refuses_an_empty_secret_file(tmp_path: Path) -> None:
    (tmp_path / "password").write_text("\n")

    with pytest.raises(ConfigError, match=r"flag --password-file is <redacted>: .*blank"):
        load(Config, ["--password-file", str(tmp_path / "password")], {})


@pytest.mark.parametrize(
    ("secret", "warns"), [("fifteen-letters", True), ("sixteen--letters", False)]
)
def test_config_warns_about_a_short_secret(secret: str, warns: bool) -> None:
    config = load(Config, [], {"WEAVE_PASSWORD": secret})

    assert bool(config.secret_warning) == warns
    assert secret not in config.secret_warning


def test_config_accepts_a_weak_previous_secret() -> None:
    environ = {"WEAVE_PASSWORD": "quick-sphinx-of-onyx", "WEAVE_PASSWORD_PREVIOUS": "a"}

    assert load(Config, [], environ).password_set == ("quick-sphinx-of-onyx", "a")
