"""Decides for each peer whether its packets are encrypted."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Collection
from concurrent.futures import Executor

from weave_model.peer import PeerName
from weave_router.core import naming
from weave_router.core.chosen_mode import is_outdated
from weave_router.core.encryption import Mode, Offer, Stage, stage
from weave_router.core.planner import wireguard
from weave_router.core.state import KernelState
from weave_router.core.trust import Trust
from weave_router.encryption.device_keeper import DeviceKeeper
from weave_router.encryption.key_keeper import KeyKeeper
from weave_router.encryption.mode_keeper import ModeKeeper
from weave_router.encryption.reason_keeper import ReasonKeeper
from weave_router.encryption.support_keeper import SupportKeeper
from weave_router.encryption.trust_keeper import TrustKeeper
from weave_router.kernel.api import Kernel
from weave_router.node.encryption import Decisions, Device
from weave_router.node.node import Node
from weave_router.reconciler import Reconciler
from weave_runtime.waits import is_set_within

# How often the device is read: while a peer is tried, and otherwise.
_TRY_S = 1.0
_WATCH_S = 10.0
# How long after its trial of ports a peer may move WireGuard to the spare port.
_MOVE_S = 4.0
# How long the node waits for the first sessions before it is ready without them.
_OPEN_S = 15.0

log = logging.getLogger(__name__)


class Encryptor:
    """Keeps `node.encryption`. Belongs to one event loop."""

    def __init__(
        self, node: Node, kernel: Kernel, executor: Executor, reconciler: Reconciler
    ) -> None:
        self.modes = ModeKeeper(node)
        self.keys = KeyKeeper(node)
        self._trust = TrustKeeper(node)
        self._support = SupportKeeper(node, kernel, executor)
        self._node = node
        self._facts = node.encryption
        self._devices = DeviceKeeper(node, kernel, executor)
        self._reconciler = reconciler
        self._wake = asyncio.Event()
        # Peers that got no unencrypted packets when this process started, by hardware address.
        self._adopted: dict[bytes, Stage] = {}
        self._on_tcp_needs: Callable[[], None] = lambda: None
        self._on_places: Callable[[], None] = lambda: None
        # The time on the loop's clock when the peers became known.
        self._began: float | None = None

    async def adopt(self, found: KernelState) -> None:
        """Takes over what the router before has encrypted, and looks what the kernel can do."""
        devices = (naming.wireguard_round(link.name) for link in found.links)
        rounds = sorted(each for each in devices if each is not None)
        # A TUN device outlives its process. Without one, the reconciler removes the device.
        self._facts.adopt(rounds if rounds and await self._support.is_possible() else ())
        # The rules depend on it, and the device may not be read for a while.
        self._facts.learn_kind(is_process=any(link.is_tun for link in found.links))
        self._adopted = wireguard.found_stages(found, self._node.universes)
        self._trust.adopt(found)
        await self._support.step()

    def refresh(self) -> None:
        """Decides again, because the node's facts have changed. Never blocks."""
        self._decide()
        self._wake.set()

    def when_tcp_is_needed(self, callback: Callable[[], None]) -> None:
        """Sets the function that is called when WireGuard needs other TCP paths than before."""
        self._on_tcp_needs = callback

    def when_places_change(self, callback: Callable[[], None]) -> None:
        """Sets the function that is called when WireGuard sends to another place than before."""
        self._on_places = callback

    def expect_move(self) -> None:
        """Reads the device often for a while. The kernel does not tell when it follows a peer."""
        now = asyncio.get_running_loop().time()
        ports = self._node.paths.ports
        if now >= ports.moves_until:
            self._wake.set()
        ports.expect_move(now + _MOVE_S)

    async def run(self) -> None:
        """Follows the device forever."""
        reasons = ReasonKeeper(self._node)
        while True:
            self._wake.clear()
            has_changed = self.modes.step()
            if await self._support.step() or has_changed:
                self._node.on_change()
            if self._facts.has_device and not self._node.lacks():
                await self._arrange()
                if self.keys.step():
                    self._reconciler.request()
                    self._wake.set()
            await self._apply()
            reasons.step(asyncio.get_running_loop().time())
            awaited = self._awaited()
            self._open(awaited)
            is_trying = (
                bool(self._devices.silent())
                or self._support.is_failing
                or Stage.TRY in self._facts.stages.values()
                or self._facts.keys.is_changing
                or bool(self._facts.tcp.used)
                or bool(self._node.paths.ports.choice.reopened)
                or asyncio.get_running_loop().time() < self._node.paths.ports.moves_until
            )
            await is_set_within(self._wake, _TRY_S if awaited or is_trying else _WATCH_S)

    async def _apply(self) -> None:
        """Waits until the kernel follows the decisions."""
        wanted = Decisions(self._facts.mode, self._facts.stages, self._facts.keys.moved)
        trust = self._facts.trust.decided
        if wanted != self._facts.applied or trust != self._facts.trust.applied:
            await self._reconciler.settled()
            self._facts.apply(wanted)
            self._facts.trust.apply(trust)
            inside = (peer for peer, each in wanted.stages.items() if each.is_encrypted)
            self._node.paths.learn_encrypted(inside, time.monotonic())
            # The next step to the chosen mode may depend on it.
            self._wake.set()

    def _awaited(self) -> list[PeerName]:
        node = self._node
        return self._facts.awaited(node.mesh.present - {node.own.name}, node.mesh.endpoints)

    def _open(self, awaited: Collection[PeerName]) -> None:
        facts, node = self._facts, self._node
        is_told = node.mesh.peers is not None and node.mesh.knows_endpoints
        if facts.is_open or node.lacks() or not is_told:
            return
        now = asyncio.get_running_loop().time()
        if self._began is None:
            self._began = now
        may_encrypt = facts.mode is not Mode.OFF and facts.secrets != ()
        lacks_key = may_encrypt and not facts.keys.public
        if not (awaited or lacks_key) or now - self._began > _OPEN_S:
            facts.open()

    async def _arrange(self) -> None:
        if self._facts.secrets is None:
            # The peers keep their keys. No key is published without the ids of the secrets.
            return
        if self._facts.mode is not Mode.OFF and not self._facts.secrets:
            self._support.tell("the mesh has no secret: set WEAVE_PASSWORD on all nodes")
            self._do_without_keys()
            return
        are_known = self._devices.knows_peers()
        witnesses = self._trust.witnesses()
        was_process = self._facts.is_process
        found = await self._arranged()
        if not found:
            return
        if self._facts.learn_tcp_needs(found):
            self._on_tcp_needs()
        self._trust.learn(found, witnesses)
        has_changed = self._facts.keys.take_back(self._offers())
        has_changed |= self._facts.learn_devices(found, are_peers_known=are_known)
        if self._decide() or has_changed or was_process != self._facts.is_process:
            self._reconciler.request()
        moved = {p: at for p, at in found[-1].places.items() if p in self._facts.keys.moved}
        if self._node.paths.ports.learn_places({**found[0].places, **moved}):
            self._on_places()

    async def _arranged(self) -> list[Device]:
        """The state of each device. Empty: one of them cannot be used.

        After a while the node continues without the device for the next keys, if no peer uses it.
        """
        found = []
        for round_ in self._facts.progress.rounds:
            try:
                try:
                    found.append(await self._devices.arrange(round_))
                except OSError:
                    if self._support.is_failing:
                        raise
                    # The reconciler makes the devices.
                    await self._reconciler.settled()
                    found.append(await self._devices.arrange(round_))
            except OSError as error:
                lasts = self._fail(round_, error)
                return found if lasts and not self._facts.keys.moved else []
        self._support.tell("")
        return found

    def _fail(self, round_: int, error: OSError) -> bool:
        """Encrypted packets stay encrypted. A node that is `off` does not wait for its device.
        Returns whether the fault lasts."""
        facts = self._facts
        is_next = round_ != facts.keys.round
        if is_next:
            # A peer that has finished the change has no old device any more.
            rounds = (offer.progress.round for offer in self._offers().values())
            is_in_use = bool(facts.keys.moved) or round_ in rounds
        elif facts.mode is Mode.ON:
            is_in_use = True
        elif facts.is_pending:
            is_in_use = Stage.SEND in self._adopted.values()
        else:
            is_in_use = any(each.is_encrypted for each in facts.stages.values())
        reason = f"the device {naming.wireguard(round_)} cannot be used: {error}"
        if facts.mode is Mode.OFF and facts.is_pending:
            self._do_without_keys()
        return self._support.fail(reason, is_in_use=is_in_use, is_next=is_next)

    def _offers(self) -> dict[PeerName, Offer]:
        return {peer: endpoint.offer for peer, endpoint in self._node.mesh.endpoints.items()}

    def _do_without_keys(self) -> None:
        self._facts.forget_keys()
        self._decide()
        self._reconciler.request()

    def _decide(self) -> bool:
        """Decides for all peers; True: packets to one are encrypted that were clear, or reverse."""
        before = self._facts.stages
        if self._facts.is_pending:
            self._trust.hold()
            return False
        self._trust.decide()
        self._facts.decide({peer: self._stage(peer) for peer in self._others()})
        for peer, now in self._facts.stages.items():
            if before.get(peer, Stage.LISTEN) is not now:
                log.info("->[%s]: encryption: %s", self._node.mesh.title(peer), now.value)
        return before != self._facts.stages

    def _others(self) -> list[PeerName]:
        return [peer.name for peer in self._node.others]

    def _stage(self, peer: PeerName) -> Stage:
        if self._facts.trust.decided.get(peer) is Trust.CLEAR:
            return Stage.TRUSTED
        adopted = self._adopted.get(naming.tunnel_mac(peer), Stage.LISTEN)
        endpoint = self._node.mesh.endpoints.get(peer)
        if endpoint and is_outdated(endpoint.offer, endpoint.choice, self._facts.choice):
            endpoint = None
        return stage(
            self._facts.mode,
            endpoint.offer if endpoint is not None else None,
            self._facts.stages.get(peer, adopted),
            has_device=bool(self._facts.keys.public),
            is_answered=peer in self._facts.sessions,
        )
