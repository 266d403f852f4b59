"""The conflist appears when an ADD would succeed, and stays."""

from __future__ import annotations

from pathlib import Path

import pytest

from weave_cni_shim.host.install import Conflist
from weave_cni_shim.host.publication import NOT_WRITTEN
from weave_cni_shim.readiness.needs import Needs
from weave_cni_shim.readiness.readiness import Readiness
from weave_cni_shim.testing.readiness import Services, conflist, readiness, running, services
from weave_runtime.testing.waiting import eventually

__all__ = ["conflist", "readiness", "services"]


async def test_conflist_appears_when_an_add_would_succeed(
    services: Services, readiness: Readiness, conflist: Conflist
) -> None:
    await services.judged(readiness)
    assert not conflist.path.exists()
    assert readiness.last == ["ipam: awaiting consensus"]

    services.reason = ""
    await services.judged(readiness)
    assert conflist.path.exists()
    assert readiness.last == []


async def test_conflist_stays_when_adds_keep_failing(services, readiness, conflist):
    services.reason = ""
    await services.judged(readiness)

    services.error = "ipam does not answer"
    await services.judged(readiness)
    services.now += 3600
    await services.judged(readiness)

    assert readiness.last == ["ipam does not answer"]
    assert conflist.path.exists()


async def test_removed_conflist_of_an_earlier_process_returns(services, conflist):
    conflist.publish()
    made = Readiness(Needs([services.why_not_ready]), conflist, patience_s=0.0)
    async with running(made):
        conflist.path.unlink()
        await services.judged(made)

        assert conflist.path.exists()


async def test_node_is_not_ready_before_the_conflist_is_there(services, conflist):
    services.reason = ""
    made = Readiness(Needs([services.why_not_ready]), conflist, patience_s=0.0)

    assert await made.reasons() == [NOT_WRITTEN]


async def test_node_is_not_ready_when_the_conflist_cannot_be_written(
    services: Services, tmp_path: Path
) -> None:
    services.reason = ""
    (tmp_path / "net.d").write_text("in the way")
    made = Readiness(Needs([services.why_not_ready]), Conflist(tmp_path / "net.d/x.conflist", "{}"))
    async with running(made):
        await services.judged(made)
        # The services are ready. The reason follows when the write has failed in its thread.
        await eventually(lambda: made.last)

        assert "x.conflist cannot be written: File exists" in made.last[0]


async def test_conflist_stays_when_addresses_run_out(
    services: Services, conflist: Conflist, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO")
    shortage = "no free address is left in 10.32.0.0/28"
    made = Readiness(
        Needs([services.why_not_ready], shortage=lambda: shortage), conflist, patience_s=0.0
    )
    services.reason = ""
    async with running(made):
        await services.judged(made, times=3)
        assert (made.last, made.shortage) == ([], shortage)
        assert conflist.path.exists()
        shortage = ""
        await services.judged(made, times=3)

        assert caplog.text.count("new pods get no address: no free address is left") == 1
        assert caplog.text.count("new pods get addresses again") == 1
