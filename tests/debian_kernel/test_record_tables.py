"""This kernel takes the rules that count connections, and lists them as npc has sent them."""

import contextlib

import pytest

from services.npc.tests.core.test_answers import GOOD
from tests.debian_kernel.test_policy_names_ipvs import CLIENT, SERVICE, behind_ipvs
from tests.kernel.namespaces import netns
from weave_model.prefix import Prefix
from weave_npc.core.names.packets import read_packet
from weave_npc.kernel.packet_log import PacketLog
from weave_npc.kernel.table import PolicyTable
from weave_npc.record.answer_rules import COPIED_BYTES, LOG_GROUP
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


def test_copy_of_an_answer_through_ipvs_has_the_address_that_the_pod_asked():
    with (
        behind_ipvs() as (node, _, near, far),
        contextlib.closing(node.call(RecordTable)) as record,
        contextlib.closing(node.call(lambda: PacketLog(LOG_GROUP, COPIED_BYTES, 0))) as log,
    ):
        record.replace()
        for each in (near, far):
            each.settimeout(20)

        near.send(b"?")
        far.sendto(GOOD, far.recvfrom(1)[1])

        assert near.recv(512) == GOOD
        [(_, copy)] = log.packets()
        ends = Prefix.parse(SERVICE), Prefix.parse(CLIENT)
        assert read_packet(copy)[:4] == (*ends, near.getsockname()[1], GOOD)
