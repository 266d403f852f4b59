"""The lab that the modules with one egress entry share."""

import pytest

from tests.lab.egress import egress_lab
from tests.lab.egress.egress_lab import EGRESS, RANGES
from weave_lab import Lab, LabSpec


@pytest.fixture(scope="session")
def egress_nodes():
    """Two nodes with `rp_filter=1`. Between modules, no node has an egress address."""
    with Lab.create(LabSpec("t-egress", 2, RANGES, {"WEAVE_EGRESS": EGRESS})) as lab:
        egress_lab.make_strict(lab)
        lab.start()
        yield lab
