"""One lab for all tests of verdicts."""

import pytest

from tests.disturbances.site import VARIANTS
from tests.lab.verdicts.site import site_of


@pytest.fixture(
    scope="module",
    params=[
        pytest.param(name, marks=[pytest.mark.nightly] * (name != "plain")) for name in VARIANTS
    ],
)
def site(request):
    with site_of(request.param) as made:
        yield made
