"""weave.cni.v1.Cni: status, and attaches without a container runtime."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import Any

from weave.cni.v1 import cni_pb2, cni_pb2_grpc
from weave_cni_shim.addresses.source import OwnAddresses
from weave_cni_shim.attach.attacher import Attacher, AttachRequest
from weave_cni_shim.attach.spool import Spool
from weave_cni_shim.clients.backends import Ipam
from weave_cni_shim.core.call import removal
from weave_cni_shim.core.versions import SUPPORTED
from weave_cni_shim.errors import AlreadyAttached
from weave_cni_shim.host.install import HostFiles
from weave_cni_shim.host.migration import SwitchedConflist
from weave_cni_shim.readiness.readiness import Readiness
from weave_cni_shim.requests.counters import Counters
from weave_cni_shim.service.problems import problems
from weave_model.attachment import why_never_an_interface
from weave_model.errors import DomainError, Invalid
from weave_model.problem import Problem
from weave_model.subnets import subnets_of
from weave_runtime.problems.problem_list import write_problems
from weave_runtime.rpc.messages import read_all, read_host, read_key, read_workload
from weave_runtime.store import unreadable
from weave_runtime.tasks import retried


class CniService(cni_pb2_grpc.CniServicer):
    """Implements proto/weave/cni/v1/cni.proto."""

    def __init__(
        self,
        attacher: Attacher,
        ipam: Ipam,
        readiness: Readiness,
        files: HostFiles,
        counters: Counters,
        spool: Spool,
        state_dir: Path | None = None,
        migration: SwitchedConflist | None = None,
    ) -> None:
        self._migration = migration
        self._state_dir = state_dir
        self._attacher = attacher
        self._ipam = ipam
        self._readiness = readiness
        self._files = files
        self._counters = counters
        self._spool = spool

    async def GetStatus(
        self, request: cni_pb2.GetStatusRequest, context: Any
    ) -> cni_pb2.GetStatusResponse:
        status = self._status(await self._readiness.reasons())
        status.problem_list.extend(write_problems(problems(status)))
        return status

    def problems(self) -> list[Problem]:
        """Returns its entries of the node's list, without a question to another service."""
        return list(problems(self._status(self._readiness.last)))

    def _status(self, reasons: list[str]) -> cni_pb2.GetStatusResponse:
        conflist, executable = self._files.conflist, self._files.executable
        return cni_pb2.GetStatusResponse(
            ready=not reasons,
            reasons=reasons,
            conflist=str(conflist.path) if conflist.is_present else "",
            executable=str(executable) if executable.exists() else "",
            cni_versions=SUPPORTED,
            adds=self._counters.adds,
            dels=self._counters.dels,
            failures=self._counters.failures,
            spooled=len(self._spool),
            enforces_policy=self._attacher.enforces_policy,
            shortage=self._readiness.shortage,
            failing_work=retried.failures(),
            unreadable_records=unreadable.files(self._state_dir) + self._spool.unreadable(),
        )

    async def Attach(self, request: cni_pb2.AttachRequest, context: Any) -> cni_pb2.AttachResponse:
        key = read_key(request.key)
        if not request.netns_path:
            raise Invalid("netns_path is empty")
        if reason := why_never_an_interface(key.interface):
            raise Invalid(f"{key.interface!r} is not an interface name: {reason}")
        requested = read_all(read_host, request.requested, "requested")
        wanted = AttachRequest(
            key=key,
            netns=request.netns_path,
            removal=removal(key, request.netns_path),
            source=OwnAddresses(self._ipam, subnets_of(key.network), requested),
            workload=read_workload(request.workload),
        )
        await self._spool.settled(key)
        try:
            addresses = (await self._attacher.attach(wanted)).addresses
        except AlreadyAttached:
            addresses = tuple(a.host for a in (await self._ipam.lookup(key)).addresses)
        return cni_pb2.AttachResponse(addresses=map(str, addresses))

    async def Detach(self, request: cni_pb2.DetachRequest, context: Any) -> cni_pb2.DetachResponse:
        key = read_key(request.key)
        addresses = [a.host for a in (await self._ipam.lookup(key)).addresses]
        await self._attacher.detach(key, request.netns_path, OwnAddresses(self._ipam))
        return cni_pb2.DetachResponse(addresses=map(str, addresses))

    async def Migrate(
        self, request: cni_pb2.MigrateRequest, context: Any
    ) -> cni_pb2.MigrateResponse:
        migration = self._migration
        if migration is None or not migration.is_migrating:
            return cni_pb2.MigrateResponse()
        bin_dir = self._files.executable.parent
        steps: dict[int, Callable[[], None]] = {
            cni_pb2.MIGRATION_STEP_UNSPECIFIED: lambda: None,
            cni_pb2.MIGRATION_STEP_SWITCH: migration.switch,
            cni_pb2.MIGRATION_STEP_SWITCH_BACK: migration.switch_back,
            cni_pb2.MIGRATION_STEP_REMOVE_OLD_FILES: lambda: migration.remove_old_files(bin_dir),
            cni_pb2.MIGRATION_STEP_END: migration.end_migration,
        }
        if request.step not in steps:
            raise Invalid(f"step {request.step} is not known")
        refusal = ""
        if request.step == cni_pb2.MIGRATION_STEP_SWITCH and not migration.is_wanted:
            refusal = "; ".join(await self._readiness.reasons())
        if not refusal:
            try:
                await asyncio.to_thread(steps[request.step])
            except (DomainError, OSError) as error:
                refusal = str(error)
        return cni_pb2.MigrateResponse(
            migrating=migration.is_migrating,
            switched=migration.is_wanted,
            has_old_network=migration.has_old_network,
            ready=not self._readiness.last,
            refusal=refusal,
            k3s_runs_flannel=migration.k3s_runs_flannel,
        )

    async def Withdraw(
        self, request: cni_pb2.WithdrawRequest, context: Any
    ) -> cni_pb2.WithdrawResponse:
        conflist = self._files.conflist
        was_shown = conflist.is_present
        await self._readiness.end("weave-net is reset on this node")
        removed = await asyncio.to_thread(self._files.remove_executable)
        return cni_pb2.WithdrawResponse(
            removed=map(str, [*([conflist.path] if was_shown else []), *removed])
        )
