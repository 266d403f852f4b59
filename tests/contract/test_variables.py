"""Each service warns about WEAVE_ variables that no part of the product knows."""

import re
from pathlib import Path

import pytest

from weave_gossip.config import Config
from weave_runtime.configuration import variables
from weave_runtime.configuration.config import ConfigError, load, load_or_exit

ROOT = Path(__file__).parents[2]


def test_the_chart_and_the_image_set_only_known_variables():
    files = [ROOT / "Dockerfile", *ROOT.glob("charts/weave-net/templates/*.*")]
    used = {name for path in files for name in re.findall(r"\bWEAVE_(\w+)", path.read_text())}

    assert used - set(variables.known()) == set()


def notes(environ, *argv):
    return load_or_exit(Config, argv, environ, prog="").notes


def test_a_service_names_unknown_variables_without_their_values():
    links = dict.fromkeys(("WEAVE_WEB_SERVICE_HOST", "WEAVE_WEB_PORT_80_TCP"), "1")
    wrong = {"WEAVE_ENCRYPTON": "on", "WEAVE_PASSWORD_FILE": "hidden"}

    misspelt, file = notes({**links, **wrong, "WEAVE_MTU": "1300"})

    assert misspelt.endswith("is WEAVE_ENCRYPTION meant?")
    assert "--password-file" in file
    assert "hidden" not in file


@pytest.mark.parametrize("name", ["password", "password-previous"])
def test_secret_with_only_a_byte_order_mark_is_refused(tmp_path, name):
    (tmp_path / "secret").write_bytes("".encode("utf-8-sig"))

    with pytest.raises(ConfigError, match="blank"):
        load(Config, [f"--{name}-file={tmp_path}/secret"], {})


@pytest.mark.parametrize(
    ("form", "cause"),
    [
        ("\ufeff{}", "byte order mark"),
        ("{} \n", "white space"),
        ("{}\r\n", None),
        ("{}\nsecond line", None),
    ],
)
def test_invisible_characters_of_a_secret_get_a_warning(tmp_path, form, cause):
    secret = "a long secret of many words"
    (tmp_path / "secret").write_bytes(form.format(secret).encode())

    found = notes({}, f"--password-file={tmp_path}/secret")

    assert [cause in text and secret not in text for text in found] == ([True] if cause else [])
