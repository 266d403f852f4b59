"""What Router.ReadFirewall refuses. tests/lab/diagnosis/test_verify.py reads real tables."""

from __future__ import annotations

import errno

import pytest

from weave.router.v1 import router_pb2 as pb
from weave_model.errors import DomainError, Exhausted, Invalid, NotReady
from weave_netlink.socket import TooMany
from weave_router.kernel.firewall import table_messages
from weave_router.service.answers.firewall_reader import FirewallReader


async def test_tables_of_others_are_refused() -> None:
    with pytest.raises(Invalid, match="'filter'"):
        await FirewallReader().read(pb.ReadFirewallRequest(table="filter"))


@pytest.mark.parametrize("sets", [["peers4"] * 100_000, ["x" * 70_000]])
async def test_questions_that_take_long_are_refused(sets: list[str]) -> None:
    with pytest.raises(Invalid, match="at most 16 names"):
        await FirewallReader().read(pb.ReadFirewallRequest(table="weave", sets=sets))


@pytest.mark.parametrize(
    ("error", "kind"), [(TooMany(), Exhausted), (OSError(errno.ETIMEDOUT, "no answer"), NotReady)]
)
async def test_failed_reading_has_a_reason(
    monkeypatch: pytest.MonkeyPatch, error: OSError, kind: type[DomainError]
) -> None:
    def read(*_: object) -> bytes:
        raise error

    monkeypatch.setattr(table_messages, "read", read)

    with pytest.raises(kind, match="the table weave"):
        await FirewallReader().read(pb.ReadFirewallRequest(table="weave"))
