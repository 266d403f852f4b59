"""This kernel takes the rules that count connections, and lists them as npc has sent them."""

import contextlib

import pytest

from tests.kernel.namespaces import netns
from weave_npc.kernel.table import PolicyTable
from weave_npc.record.table import RecordTable

pytestmark = pytest.mark.kernel


def test_tables_that_count_need_no_repair():
    with (
        netns("tables") as space,
        contextlib.closing(space.call(PolicyTable)) as policies,
        contextlib.closing(space.call(RecordTable)) as record,
    ):
        policies.ensure()
        record.replace()

        assert policies.base_is_right()
        assert record.fingerprint() == record.fingerprint() != ""
        assert list(map(list, record.read({}))) == [[], [], []]
