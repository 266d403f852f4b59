"""A reload of the firewall can come between the router's write and its look at the result."""

from contextlib import closing

import pytest

from tests.kernel.namespaces import netns
from weave_router.kernel.firewall.nftables import Nftables
from weave_router.kernel.firewall.table import WeaveTable

pytestmark = pytest.mark.kernel

BODY = "chain c {\n ip saddr 192.0.2.1 drop\n}\n"


def test_table_that_is_flushed_after_its_write_does_not_count_as_right(monkeypatch):
    with netns("race") as node, closing(node.call(Nftables)) as nft:
        table = WeaveTable(nft)

        def run_and_lose(*arguments):
            monkeypatch.undo()
            nft.run(*arguments)
            node.run("nft", "flush table inet weave")

        monkeypatch.setattr(nft, "run", run_and_lose)

        table.load(BODY)

        assert table.found()[0] == BODY
        assert "192.0.2.1 drop" in node.run("nft", "list ruleset")
