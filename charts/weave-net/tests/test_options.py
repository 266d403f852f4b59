"""A new option needs only its declaration and a line in values.yaml."""

from __future__ import annotations

import enum
import json
import shutil
from dataclasses import make_dataclass

import pytest
import yaml

from scripts import options
from tests.k8s.rendering import CHART, Refused, environment, one, render
from weave_model.options import option
from weave_runtime.configuration.config import _options, load


class Side(enum.Enum):
    LEFT = "left"
    RIGHT = "right"


Later = make_dataclass(
    "Later",
    [
        ("flag", bool, option(True, chart="later.flag", help="")),
        ("count", int, option(3, chart="later.count", help="")),
        ("words", tuple[str, ...], option((), chart="later.words", help="")),
        ("side", Side, option(Side.LEFT, chart="later.side", help="")),
    ],
)
DEFAULTS = {"later": {"flag": True, "count": 3, "words": [], "side": "left"}}
CONTAINERS = sorted(options.declared().keys() - {"host"})


@pytest.fixture(scope="module")
def chart(tmp_path_factory):
    """Each service has the options of `Later`. The values lack them, as after --reuse-values."""
    root = tmp_path_factory.mktemp("tree")
    chart = shutil.copytree(CHART, root / options.CHART)
    former = (chart / "values.yaml").read_text()
    values = yaml.safe_load(former) | DEFAULTS
    (chart / "values.yaml").write_text(yaml.safe_dump(values))
    declared = {name: [*items, *_options(Later)] for name, items in options.declared().items()}
    files = options.files(declared, root)
    for path in (options.TEMPLATE, options.SCHEMA):
        (root / path).write_text(files[path])
    (chart / "defaults.json").write_text(json.dumps(values))
    (chart / "values.yaml").write_text(former)
    return chart


@pytest.mark.parametrize(
    ("given", "wanted"),
    [
        ({}, Later()),
        (
            {"later": {"flag": False, "count": 10**7, "words": ["a", "b"], "side": "right"}},
            Later(False, 10**7, ("a", "b"), Side.RIGHT),
        ),
    ],
)
def test_value_reaches_the_option_in_each_container(chart, given, wanted):
    items = render(given | {"web": {"enabled": True}}, chart=chart)

    pod = one(items, "DaemonSet")["spec"]["template"]["spec"]
    found = {each["name"]: load(Later, [], environment(each)) for each in pod["containers"]}
    assert found == dict.fromkeys(CONTAINERS, wanted)


@pytest.mark.parametrize(
    ("given", "error"),
    [
        ({"later": {"flag": "yes"}}, "later.flag"),
        ({"later": {"side": "up"}}, "later.side"),
        ({"later": {"flagg": True}}, "flagg"),
        ({"extraEnv": [{"name": "WEAVE_FLAG", "value": "0"}]}, "WEAVE_FLAG itself; use later.flag"),
    ],
)
def test_wrong_value_is_refused(chart, given, error):
    with pytest.raises(Refused, match=error):
        render(given, chart=chart)
