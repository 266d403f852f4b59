"""What a peer can put into the table."""

import pytest

from weave_host import codec
from weave_host.core.names import MAX_NAMES, MAX_TOTAL, SELF, Entry, Table

WEB = Entry("web.weave.local", "10.32.0.2", "0123456789ab")


@pytest.mark.parametrize(
    ("entries", "reason"),
    [
        ([WEB._replace(name="a\nb")], "not a DNS name"),
        ([WEB._replace(address="fe80::1%eth0")], "zone"),
        ([WEB._replace(container="\x1b[2J")], "container id"),
        ([WEB._replace(subnet="10.33.1.7/24")], "host bits"),
        ([WEB] * (MAX_NAMES + 1), "may have"),
    ],
)
def test_bad_document_is_refused(entries, reason):
    with pytest.raises(ValueError, match=reason):
        codec.read_names(codec.write_names(entries))


def test_peer_has_no_names_outside_the_domain():
    table = Table("weave.local")
    table.reachable = {"a"}

    table.put("a", [WEB, WEB._replace(name="example.org")])

    assert list(table.find(WEB.address)) == [(WEB, "a")]


def test_full_table_takes_only_own_names():
    table = Table("weave.local")
    table.put("a", [WEB] * MAX_TOTAL)

    with pytest.raises(ValueError, match="all hosts"):
        table.put("b", [WEB])
    table.put(SELF, [WEB])

    assert list(table.find()) == [(WEB, SELF)]
