"""The CNI commands: turns a request of the host executable into an answer."""

from __future__ import annotations

import contextlib
import json
import logging
import time
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping
from typing import Any

from weave_cni_shim.addresses.source import IpamPlugin
from weave_cni_shim.addresses.sources import AddressSources
from weave_cni_shim.attach.collector import Collector
from weave_cni_shim.attach.lifecycle import Lifecycle
from weave_cni_shim.clients.backends import Ipam, Router
from weave_cni_shim.core.call import Call, Command, parse_call, removal_of
from weave_cni_shim.core.config import version_in
from weave_cni_shim.core.failure import CniError, Code, failure_of
from weave_cni_shim.core.frame import ANSWER_LIMIT, Answer, Request
from weave_cni_shim.core.result import addresses_in
from weave_cni_shim.core.versions import SUPPORTED
from weave_cni_shim.readiness.readiness import Readiness
from weave_cni_shim.requests.counters import Counters
from weave_model.errors import Absent, DomainError
from weave_model.prefix import Prefix
from weave_runtime.observability import telemetry

_STATUS_CODES = (Code.NOT_AVAILABLE, Code.LIMITED_CONNECTIVITY)
# The host executable adds this variable to a CHECK (weave-net.c).
_ON_KUBERNETES = "WEAVE_KUBERNETES"

log = logging.getLogger(__name__)
tracer = telemetry.tracer(__name__)


class Verbs:
    """Answers requests. Raises nothing except a cancellation."""

    def __init__(
        self,
        lifecycle: Lifecycle,
        sources: AddressSources,
        collector: Collector,
        ipam: Ipam,
        router: Router,
        readiness: Readiness,
    ) -> None:
        self._lifecycle = lifecycle
        self._sources = sources
        self._collector = collector
        self._ipam = ipam
        self._router = router
        self._readiness = readiness
        self.counters = Counters()
        self._verbs: Mapping[
            Command, Callable[[Call, IpamPlugin | None], Awaitable[Mapping[str, Any] | None]]
        ] = {
            Command.ADD: self._add,
            Command.DEL: lifecycle.delete,
            Command.CHECK: self._check,
            Command.GC: self._gc,
            Command.STATUS: self._status,
            Command.VERSION: self._version,
        }

    async def answer(self, request: Request) -> Answer:
        """Carries out a request."""
        began = time.monotonic()
        answer = await self._answer(request)
        self.counters.observe(request, answer, time.monotonic() - began)
        return answer

    async def _answer(self, request: Request) -> Answer:
        plugin: IpamPlugin | None = None
        try:
            call = parse_call(request)
            plugin = self._sources.plugin(call)
            with tracer.span(f"CNI {call.command}", parent=call.traceparent):
                result = await self._verbs[call.command](call, plugin)
            stdout = b"" if result is None else json.dumps(result).encode() + b"\n"
            if len(stdout) > ANSWER_LIMIT:
                await self.undo_undelivered(request)
                raise CniError(
                    Code.INVALID_CONFIG, f"result of {len(stdout)} bytes is over {ANSWER_LIMIT}"
                )
            return Answer(0, stdout, plugin.stderr if plugin else b"")
        except CniError as error:
            failure = error
        except DomainError as error:
            failure = failure_of(error)
        except Exception as error:
            log.exception("CNI call failed unexpectedly", extra=_fields(request))
            failure = CniError(Code.INTERNAL, f"{type(error).__name__}: {error}")
        return self._failed(request, failure, plugin.stderr if plugin else b"")

    async def undo_undelivered(self, request: Request) -> None:
        """Undoes a successful ADD whose client left before the answer."""
        if request.environ.get("CNI_COMMAND") != Command.ADD:
            return
        call = parse_call(request)
        if not (call.is_ipam and self._lifecycle.is_repeated(call.key)):
            await self.answer(removal_of(request))

    async def carry_out(self, call: Call) -> None:
        """Carries out a stored DEL. Raises DomainError or CniError if it must wait."""
        await self._lifecycle.remove(call, self._sources.plugin(call))

    async def _add(self, call: Call, plugin: IpamPlugin | None) -> Mapping[str, Any] | None:
        # ipam and npc refuse by themselves. The router also makes ports whose packets do not pass.
        is_in_doubt = self._readiness.has_lasting_fault and not call.is_ipam
        if is_in_doubt and (reason := await self._router.why_not_ready()):
            reasons = dict.fromkeys([reason, *self._readiness.last])
            raise CniError(Code.TRY_AGAIN, "; ".join(reasons))
        return await self._lifecycle.add(call, plugin)

    async def _check(self, call: Call, plugin: IpamPlugin | None) -> None:
        previous = call.config.previous()
        if previous is None:
            raise CniError(Code.INVALID_CONFIG, "required prevResult missing")
        expected = addresses_in(previous)
        problems = []
        with _tolerating_silence(call):
            problems += await self._address_differences(call, expected)
        if not call.is_ipam:
            with _tolerating_silence(call):
                problems += await self._differences(call)
        if problems:
            raise CniError(
                Code.CHECK_FAILED, f"{call.key} is not as it should be", "; ".join(problems)
            )
        if plugin:
            await plugin.run(Command.CHECK)

    async def _address_differences(self, call: Call, expected: Collection[Prefix]) -> list[str]:
        recorded = {address.host for address in (await self._ipam.lookup(call.key)).addresses}
        if not recorded:
            return ["no address is recorded"]
        # Later plugins of a chain may have added addresses. Ours must still be among them (S34).
        if names := ", ".join(sorted(map(str, recorded.difference(expected)))):
            return [f"address: recorded {names}, which prevResult does not have"]
        return []

    async def _differences(self, call: Call) -> list[str]:
        try:
            return await self._router.check(call.key, call.sandbox)
        except Absent as error:
            return [f"interface: {error}"]

    async def _gc(self, call: Call, plugin: IpamPlugin | None) -> None:
        valid = call.config.valid_attachments()
        if valid is None:
            raise CniError(
                Code.INVALID_CONFIG, "cni.dev/valid-attachments missing: nothing removed"
            )
        failures = await self._collector.collect(call.config.name, valid)
        if plugin:
            try:
                await plugin.run(Command.GC)
            except CniError as error:
                failures.append(error.message)
        if failures:
            raise CniError(
                Code.GC_INCOMPLETE, "some attachments could not be removed", "; ".join(failures)
            )

    async def _status(self, _call: Call, plugin: IpamPlugin | None) -> None:
        reasons = await self._readiness.lasting_reasons()
        if reasons:
            self._readiness.request_check()
            code = Code.LIMITED_CONNECTIVITY if self._router.is_impaired else Code.NOT_AVAILABLE
            raise CniError(code, "an ADD would fail now", "; ".join(reasons))
        if plugin:
            await plugin.run(Command.STATUS)

    async def _version(self, call: Call, _plugin: IpamPlugin | None) -> Mapping[str, Any]:
        return {
            "cniVersion": call.config.cni_version,
            "supportedVersions": list(SUPPORTED),
        }

    def _failed(self, request: Request, error: CniError, stderr: bytes) -> Answer:
        if error.code is Code.TRY_AGAIN:
            self._readiness.request_check()
        # A kubelet calls STATUS every 5 s, and Readiness has logged the reason once.
        level = logging.DEBUG if error.code in _STATUS_CODES else logging.WARNING
        log.log(
            level,
            "CNI call failed: %s",
            error.message,
            extra={**_fields(request), "code": int(error.code), "details": error.details},
        )
        return Answer(1, error.to_json(version_in(request.stdin)), stderr)


@contextlib.contextmanager
def _tolerating_silence(call: Call) -> Iterator[None]:
    """On Kubernetes, skips a part of a CHECK whose service cannot answer now (docs/adr/0003)."""
    try:
        yield
    except DomainError as error:
        if _ON_KUBERNETES not in call.request.environ or failure_of(error).code != Code.TRY_AGAIN:
            raise
        log.info("skipped a part of a CHECK: %s", error, extra=_fields(call.request))


def _fields(request: Request) -> dict[str, str]:
    names = ("CNI_COMMAND", "CNI_CONTAINERID", "CNI_IFNAME")
    return {name.lower(): request.environ[name] for name in names if name in request.environ}
