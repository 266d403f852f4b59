"""What scripts/options.py writes from the declarations of options."""

import shutil
from dataclasses import make_dataclass

import pytest

from scripts.options import CHART, NAMES, ROOT, Contradiction, declared, files
from weave_model.options import option
from weave_runtime.configuration.addresses import hide_password
from weave_runtime.configuration.config import _options


def test_generated_files_are_fresh():
    wanted = files(declared())

    stale = [path for path, text in wanted.items() if (ROOT / path).read_text() != text]

    assert stale == [], "run `make chart`"


@pytest.fixture
def with_option(tmp_path):
    """Gives the files for a router with the further option `later`, whose chart value is false."""
    shutil.copytree(ROOT / CHART, tmp_path / CHART)
    with (tmp_path / CHART / "values.yaml").open("a") as values:
        values.write("later: false\n")

    def generate(default, **arguments):
        field = ("later", type(default), option(default, help="", **arguments))
        options = declared()
        options["router"] += _options(make_dataclass("Later", [field]))
        return files(options, tmp_path)

    return generate


@pytest.mark.parametrize(
    ("arguments", "lists"),
    [
        ({}, {"ALL"}),
        ({"chart": "later"}, {"ALL"}),
        ({"harmless": True}, {"ALL", "HARMLESS"}),
        ({"secret": True}, {"ALL", "SECRETS"}),
    ],
)
def test_variable_is_only_harmless_if_its_option_says_so(with_option, arguments, lists):
    names = {}

    exec(with_option(False, **arguments)[NAMES], names)

    assert {key for key in ("ALL", "SECRETS", "HARMLESS") if "WEAVE_LATER" in names[key]} == lists


@pytest.mark.parametrize(
    ("default", "arguments", "error"),
    [
        ("", {"harmless": True, "env": "WEAVE_PASSWORD"}, "WEAVE_PASSWORD can hold a secret"),
        ("", {"harmless": True, "show": hide_password}, "WEAVE_LATER can hold a secret"),
        (False, {"chart": "mesh.later"}, "values.yaml lacks mesh.later"),
        (True, {"chart": "later"}, "has later: false, but the default of --later is true"),
        (False, {"chart": "later", "env": "WEAVE_DIRECT"}, "has the values direct and later"),
    ],
)
def test_contradicting_declaration_is_refused(with_option, default, arguments, error):
    with pytest.raises(Contradiction, match=error):
        with_option(default, **arguments)
