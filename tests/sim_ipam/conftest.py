import pytest

from tests.sim_ipam.coordination import Coordination


@pytest.fixture
def without_holdings(monkeypatch):
    """Coordination keeps no holdings, as beside 0.4.0. So a claim waits for each silent peer."""
    monkeypatch.setattr(Coordination, "holdings_of", lambda self, life: None)
