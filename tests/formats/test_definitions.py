"""No format changes without a sample, and no field without a version. See docs/formats.md."""

from itertools import pairwise

import pytest

from tests.formats.definitions import definitions
from tests.formats.recorded import NEWEST, SAMPLES

RECORDED = [each["definitions"] for each in SAMPLES.values() if "definitions" in each]


def test_newest_sample_has_the_current_definitions():
    assert definitions() == NEWEST["definitions"], "record a sample, see docs/formats.md"


@pytest.mark.parametrize(("before", "after"), list(pairwise(RECORDED)))
def test_fields_are_only_added_within_a_version(before, after):
    changed = [
        f"{name}: {message}: {field}"
        for name, old in before.items()
        if after[name]["version"] <= old["version"]
        for message, fields in old["fields"].items()
        for field in fields.split("; ")
        if field and field not in after[name]["fields"].get(message, "").split("; ")
    ]

    assert changed == []
