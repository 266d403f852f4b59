"""The gRPC service of the router. proto/weave/router/v1/router.proto describes each call."""

from __future__ import annotations

from pathlib import Path
from typing import Any, TypeVar

from google.protobuf.message import Message

from weave.router.v1 import documents_pb2
from weave.router.v1 import router_pb2 as pb
from weave.router.v1.router_pb2_grpc import RouterServicer
from weave_model.errors import Invalid
from weave_model.peer import PeerName
from weave_model.problem import Problem
from weave_router.core import naming
from weave_router.core.attach.attachments import Phase, Record, Standing
from weave_router.core.planner.peer_path import (
    PathKind,
    PeerPath,
)
from weave_router.node import codec
from weave_router.node.inputs import OVERLAY_KEY
from weave_router.node.node import Node
from weave_router.router import Router
from weave_router.service import problem_list
from weave_router.service.answers.connection_tracer import ConnectionTracer
from weave_router.service.answers.firewall_reader import FirewallReader
from weave_router.service.answers.translator import Translator
from weave_runtime.problems.problem_list import failing, set_aside, write_problems
from weave_runtime.rpc.messages import (
    read_address,
    read_key,
    read_workload,
    write_address,
    write_route,
    write_time,
)
from weave_runtime.store import unreadable
from weave_runtime.tasks import retried

_Response = TypeVar("_Response", bound=Message)


class RouterService(RouterServicer):
    """Translates messages and decides nothing."""

    def __init__(
        self,
        router: Router,
        translator: Translator,
        tracer: ConnectionTracer,
        firewall: FirewallReader,
        state_dir: Path | None = None,
    ) -> None:
        self._state_dir = state_dir
        self._router = router
        self._translator = translator
        self._firewall = firewall
        self.tracer = tracer

    async def Prepare(self, request: pb.PrepareRequest, context: Any) -> pb.PrepareResponse:
        """See the proto."""
        wanted = codec.read_attachment(request.attachment, request.subnets)
        record = await self._router.attacher.prepare(wanted, opens=request.activate)
        return pb.PrepareResponse(
            host_interface=record.link,
            host_mac=naming.GATEWAY_MAC.hex(":"),
            mac=record.hardware_address.hex(":"),
            mtu=record.mtu,
            routes=map(write_route, record.routes),
            gateways=map(write_address, self._router.node.gateways(record.attachment.addresses)),
            activated=request.activate,
        )

    async def Activate(self, request: pb.ActivateRequest, context: Any) -> pb.ActivateResponse:
        """See the proto."""
        await self._router.attacher.activate(read_key(request.key), request.generation)
        return pb.ActivateResponse()

    async def Relocate(self, request: pb.RelocateRequest, context: Any) -> pb.RelocateResponse:
        """See the proto."""
        key, workload = read_key(request.key), read_workload(request.workload)
        await self._router.attacher.relocate(key, request.netns_path, workload)
        return pb.RelocateResponse()

    async def Detach(self, request: pb.DetachRequest, context: Any) -> pb.DetachResponse:
        """See the proto."""
        detached = await self._router.attacher.detach(read_key(request.key))
        return pb.DetachResponse(detached=detached)

    async def Check(self, request: pb.CheckRequest, context: Any) -> pb.CheckResponse:
        """See the proto."""
        found = await self._router.check.differences(read_key(request.key), request.netns_path)
        return pb.CheckResponse(
            differences=[
                pb.CheckResponse.Difference(kind=d.kind, expected=d.expected, found=d.found)
                for d in found
            ]
        )

    async def Inspect(self, request: pb.InspectRequest, context: Any) -> pb.InspectResponse:
        """See the proto."""
        # It is rarely asked, and its modules need memory.
        from weave_router.service.answers.inspection import inspect

        destination = read_address(request.destination, "destination")
        key = read_key(request.key)
        found = await inspect(self._router.node, key, destination, is_bound=request.bound)
        return await self._ask_features(request, found)

    async def Translate(self, request: pb.TranslateRequest, context: Any) -> pb.TranslateResponse:
        """See the proto."""
        return await self._translator.translate(request)

    async def TraceConnection(
        self, request: pb.TraceConnectionRequest, context: Any
    ) -> pb.TraceConnectionResponse:
        """See the proto."""
        return await self.tracer.trace(request)

    async def TraceTunnel(
        self, request: pb.TraceTunnelRequest, context: Any
    ) -> pb.TraceTunnelResponse:
        """See the proto."""
        return await self.tracer.trace_tunnel(request)

    async def ReadFirewall(
        self, request: pb.ReadFirewallRequest, context: Any
    ) -> pb.ReadFirewallResponse:
        """See the proto."""
        return await self._firewall.read(request)

    async def ListAttachments(
        self, request: pb.ListAttachmentsRequest, context: Any
    ) -> pb.ListAttachmentsResponse:
        """See the proto."""
        path = request.netns_path
        records = [
            record
            for record in (
                await self._router.check.attached_in(path)
                if path
                else self._router.node.attachments
            )
            if not request.network or record.key.network == request.network
        ]
        standing = await self._router.check.standing(records)
        items = [_item(record, standing[record.key]) for record in records]
        overlay = self._router.node.own.overlay
        if overlay and not path and request.network in ("", OVERLAY_KEY.network):
            items.insert(0, codec.write_own_item(OVERLAY_KEY, overlay, naming.BRIDGE))
        return await self._ask_features(request, pb.ListAttachmentsResponse(items=items))

    async def ListGroups(
        self, request: pb.ListGroupsRequest, context: Any
    ) -> pb.ListGroupsResponse:
        """See the proto."""
        return await self._ask_features(request, pb.ListGroupsResponse())

    async def Expose(self, request: pb.ExposeRequest, context: Any) -> pb.ExposeResponse:
        """See the proto."""
        overlay = await self._router.expose(exposed=True)
        return pb.ExposeResponse(addresses=map(str, overlay))

    async def Hide(self, request: pb.HideRequest, context: Any) -> pb.HideResponse:
        """See the proto."""
        overlay = await self._router.expose(exposed=False)
        return pb.HideResponse(addresses=map(str, overlay))

    async def SwitchFastPath(
        self, request: pb.SwitchFastPathRequest, context: Any
    ) -> pb.SwitchFastPathResponse:
        """See the proto."""
        return await self._ask_features(request, pb.SwitchFastPathResponse())

    async def SetEncryption(
        self, request: pb.SetEncryptionRequest, context: Any
    ) -> pb.SetEncryptionResponse:
        """See the proto."""
        mode = codec.read_mode(request.mode)
        if mode is None:
            raise Invalid(f"mode of encryption {request.mode}: use off, permissive or on")
        self._router.driver.choose_mode(mode)
        return pb.SetEncryptionResponse()

    async def RotateKeys(
        self, request: pb.RotateKeysRequest, context: Any
    ) -> pb.RotateKeysResponse:
        """See the proto."""
        self._router.driver.rotate_keys()
        return pb.RotateKeysResponse()

    async def Reset(self, request: pb.ResetRequest, context: Any) -> pb.ResetResponse:
        """See the proto."""
        return pb.ResetResponse(left=await self._router.reset())

    async def FinishMigration(
        self, request: pb.FinishMigrationRequest, context: Any
    ) -> pb.FinishMigrationResponse:
        """See the proto."""
        return await self._ask_features(request, pb.FinishMigrationResponse())

    async def GetStatus(self, request: pb.GetStatusRequest, context: Any) -> pb.GetStatusResponse:
        """See the proto."""
        router, node = self._router, self._router.node
        reason = router.not_ready()
        paths, snapshot = {} if request.brief else node.peer_paths(), node.paths.snapshot()
        status = pb.GetStatusResponse(
            ready=not reason,
            reason=reason,
            attach_reason=node.no_attach(),
            overlay_addresses=map(str, node.own.overlay or ()),
            exposed=node.own.exposed,
            mtu=node.mtu,
            paths=[write_path(node, *each) for each in paths.items()],
            attachments=len(node.attachments),
            repairs=router.node.data_path.drift.repairs,
            drift=[
                pb.GetStatusResponse.Drift(
                    what=entry.what,
                    since_unix_s=entry.since_unix_s,
                    since=write_time(entry.since_unix_s),
                    repaired=entry.repaired,
                )
                for entry in router.node.data_path.drift.entries
            ],
            opened_chains=router.reconciler.opened_chains,
            blocked_by=node.data_path.refusals.of_pods,
            encryption=codec.write_mode(snapshot.mode),
            sends_clear=node.sends_clear,
            chosen_encryption=codec.write_mode(snapshot.chosen),
            changes_keys=snapshot.progress.is_changing,
            key_round=snapshot.progress.round,
            trusted_subnets=map(str, node.paths.subnets),
            problems=[
                pb.GetStatusResponse.Problem(kind=p.kind, text=p.text, stops_pods=p.stops_pods)
                for p in node.problems
            ],
            published_only=node.settings.published_only,
            non_masquerade_cidrs=map(str, node.settings.non_masquerade_cidrs),
            examines_host=not node.data_path.is_host_examined,
            failing_work=retried.failures(),
            unreadable_records=unreadable.files(self._state_dir),
        )
        status.problem_list.extend(write_problems(self.problems()))
        return await self._ask_features(request, status)

    def problems(self) -> list[Problem]:
        """Returns its entries of the node's list."""
        node = self._router.node
        return [
            *problem_list.of_node(node.problems, self._router.not_ready(), node.features),
            *problem_list.of_paths(node.peer_paths(), node.mesh),
            *failing(problem_list.SERVICE, retried.failures()),
            *set_aside(problem_list.SERVICE, unreadable.files(self._state_dir)),
        ]

    async def _ask_features(self, request: Message, response: _Response) -> _Response:
        for feature in self._router.node.features:
            await feature.answer(request, response)
        return response


def _item(record: Record, standing: Standing) -> pb.ListAttachmentsResponse.Item:
    state = {
        Phase.PREPARING: pb.ATTACHMENT_STATE_PREPARED,
        Phase.PREPARED: pb.ATTACHMENT_STATE_PREPARED,
        Phase.ACTIVE: pb.ATTACHMENT_STATE_ACTIVE,
    }[record.phase]
    attachment = codec.write_attachment(record.attachment)
    # The values in the kernel, even if the caller of Prepare left the choice to the router.
    attachment.mac = record.hardware_address.hex(":")
    attachment.mtu = record.mtu
    return pb.ListAttachmentsResponse.Item(
        attachment=attachment,
        state=pb.ATTACHMENT_STATE_BROKEN if standing is not Standing.WHOLE else state,
        host_interface=record.link,
        sandbox_exists=standing is not Standing.DEAD,
    )


def write_path(node: Node, peer: PeerName, path: PeerPath) -> pb.GetStatusResponse.Path:
    """The status of a path."""
    health, hop, inside, endpoint = path.health, path.hop, path.wireguard, path.endpoint
    snapshot = node.paths.snapshot()
    facts, quality, vtep = snapshot.facts, node.paths.quality(peer), path.vtep(hop)
    kind, is_tunnel, offer = path.kind.name, path.kind is PathKind.VXLAN, facts.offer(peer)
    cause = health.cause.name if health.cause else "UNSPECIFIED"
    unknown = documents_pb2.ENCRYPTION_UNSPECIFIED
    if is_tunnel and inside and health.is_encrypted:
        kind = "TCP" if inside.is_tcp else "SLEEVE" if inside.is_sleeve else kind
    return pb.GetStatusResponse.Path(
        peer=str(peer),
        kind=pb.PathKind.Value(f"PATH_KIND_{kind}"),
        transport=pb.Transport.Value(f"TRANSPORT_{path.transport.name}"),
        state=pb.PathState.Value(f"PATH_STATE_{health.state.name}"),
        via=str(path.route.via or ""),
        device=path.device(min(node.families), snapshot.wanted.paths),
        tunnel_device=hop.device if hop else "",
        wireguard_device=inside.device if inside else "",
        vtep=write_address(vtep) if vtep else "",
        underlay_address=write_address(hop.address) if hop else "",
        endpoint_address=write_address(endpoint.host) if endpoint else "",
        udp_port=endpoint.port if endpoint and is_tunnel else 0,
        mtu=health.mtu,
        rtt_s=quality.rtt_s,
        loss_percent=quality.loss_percent,
        last_error=health.error,
        cause=pb.PathCause.Value(f"PATH_CAUSE_{cause}"),
        across_nat=health.is_across_nat,
        behind_nat=health.is_behind_nat,
        encrypted=health.is_encrypted,
        not_encrypted_reason=health.not_encrypted.value if health.not_encrypted else "",
        trusted=health.is_trusted,
        not_trusted_reason=path.trust.value if path.trust and not health.is_trusted else "",
        peer_encryption=codec.write_mode(offer.mode) if peer in facts.endpoints else unknown,
        peer_sends_clear=facts.sends_clear(peer),
        peer_changes_keys=bool(offer.next_key),
        peer_trusts=offer.consent.is_used,
    )
