"""What this node knows about encryption of packets to other nodes."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from types import MappingProxyType
from typing import NamedTuple

from weave_model.peer import PeerName
from weave_model.prefix import Prefix
from weave_router.core import naming
from weave_router.core.chosen_mode import Choice
from weave_router.core.encryption import Mode, Offer, Stage, sends_clear
from weave_router.core.key_change import Progress
from weave_router.core.planner.inputs import Endpoint
from weave_router.core.planner.underlay_search import Place
from weave_router.core.shared_keys import MeshSecret, common_secret
from weave_router.core.trust import NO_CONSENT
from weave_router.node.tcp_facts import Need, TcpFacts
from weave_router.node.trust_facts import TrustFacts


@dataclass(frozen=True, slots=True)
class Decisions:
    """The mode of the node, and the state of each peer."""

    mode: Mode
    stages: Mapping[PeerName, Stage] = field(default_factory=dict)
    # Peers whose packets are encrypted with the next keys.
    moved: frozenset[PeerName] = frozenset()

    def stage(self, peer: PeerName) -> Stage:
        """The state of a peer. A new peer gets no unencrypted packet from a node that is `on`."""
        return self.stages.get(peer, Stage.REFUSE if self.mode is Mode.ON else Stage.LISTEN)


class Device(NamedTuple):
    """The public key of a WireGuard device, and the peers that have a session with it."""

    key: bytes
    connected: frozenset[PeerName]
    # Peers whose packets take TCP, and those that no UDP port answers for.
    by_tcp: frozenset[PeerName] = frozenset()
    unreached: frozenset[PeerName] = frozenset()
    # The addresses that their packets come from.
    sources: Mapping[PeerName, Prefix] = MappingProxyType({})
    # Where it sends the packets of each peer.
    places: Mapping[PeerName, Place] = MappingProxyType({})
    without_headers: frozenset[PeerName] = frozenset()


NO_DEVICE = Device(b"", frozenset())


@dataclass(slots=True)
class Keys:
    """The node's WireGuard keys, and how far it is in a change of all keys."""

    # The public key of the device, and of that for the next keys; empty: it has none yet.
    public: bytes = b""
    next_public: bytes = b""
    # The mesh has lost its secret, so any host can publish a key. The devices take no new ones.
    are_frozen: bool = False
    # How many changes of keys have ended, and whether one is in progress.
    round: int = 0
    is_changing: bool = False
    # Peers whose packets are encrypted with the next keys, and those that have a session with the
    # old ones.
    moved: frozenset[PeerName] = frozenset()
    connected: frozenset[PeerName] = frozenset()
    # Peers whose packets the process of their device cannot put into VXLAN yet.
    without_headers: frozenset[PeerName] = frozenset()

    def begin(self, round_: int, *, is_changing: bool) -> None:
        """The node has finished this many changes, and may be in another one."""
        self.round, self.is_changing = round_, is_changing

    def learn(self, devices: Sequence[Device]) -> None:
        """Takes the state of the device, and of that for the next keys if there is one."""
        device, next_device = [*devices, NO_DEVICE][:2]
        self.public, self.connected = device.key, device.connected
        self.next_public = next_device.key
        self.moved |= next_device.connected
        staying = device.without_headers - self.moved
        self.without_headers = staying | (next_device.without_headers & self.moved)

    def take_back(self, offers: Mapping[PeerName, Offer]) -> bool:
        """Packets return to the old keys of peers that have lost their next ones. Returns whether
        there was such a peer."""
        lost = {
            peer
            for peer in self.moved.intersection(offers)
            if offers[peer].key_of(self.round) and not offers[peer].key_of(self.round + 1)
        }
        self.moved -= lost
        return bool(lost)

    def take_next(self) -> None:
        """The next keys replace the old ones."""
        self.public, self.next_public, self.moved = self.next_public, b"", frozenset()

    def freeze(self, *, is_frozen: bool) -> None:
        """Takes whether the devices must accept no new key of a peer."""
        self.are_frozen = is_frozen

    def forget(self) -> None:
        """The node has no key that it may publish."""
        self.public = b""


@dataclass(slots=True)
class Encryption:
    """`Encryptor`, `KeyKeeper` and `ModeKeeper` report these facts. Belongs to the event loop."""

    mode: Mode = Mode.OFF
    # What an operator has chosen for all nodes. None: nothing yet.
    choice: Choice | None = None
    # The node has a WireGuard device, or is to have one.
    has_device: bool = False
    # A process does the work of the kernel's WireGuard (services/sleeve).
    is_process: bool = False
    # The secrets of the mesh, the current one first. None: gossip has not told them yet. Empty:
    # there is none, so any host could publish a key.
    secrets: tuple[MeshSecret, ...] | None = None
    keys: Keys = field(default_factory=Keys)
    tcp: TcpFacts = field(default_factory=TcpFacts)
    trust: TrustFacts = field(default_factory=TrustFacts)
    stages: Mapping[PeerName, Stage] = field(default_factory=dict)
    # The decisions that the kernel follows. Other nodes rely on them, so only these are published.
    applied: Decisions = Decisions(Mode.OFF)
    # Peers that have a session with a device.
    sessions: frozenset[PeerName] = frozenset()
    # The sessions that packets of pods need were open once. So new pods reach the other nodes.
    is_open: bool = False
    # The device has no key yet, or its peers are not known: a former process left it, or it takes
    # the place of one with outdated keys. All tunnels stay as found until then.
    is_pending: bool = False

    def is_required(self, option: Mode) -> bool:
        """Whether the node is not ready without encryption. `option`: that of this process. It must
        be `on`, too, because a choice reaches the agents before their upgrade brings sleeve."""
        return self.mode is Mode.ON or (option is Mode.ON and self.chosen is Mode.ON)

    @property
    def chosen(self) -> Mode:
        """The mode that this node changes to, or has."""
        return self.choice.mode if self.choice is not None else self.mode

    def has_strict_peer(self, endpoints: Iterable[Endpoint]) -> bool:
        """Whether a peer is `on`, and no operator has chosen another mode."""
        stays = self.choice is None or self.choice.mode is Mode.ON
        return stays and any(each.offer.mode is Mode.ON for each in endpoints)

    @property
    def held(self) -> list[PeerName]:
        """The peers that get no packets, because this node does not encrypt."""
        return [peer for peer, each in self.stages.items() if each is Stage.HOLD]

    @property
    def offer(self) -> Offer:
        """What the other nodes are told."""
        return Offer(
            self.applied.mode,
            self.keys.public,
            self.keys.next_public,
            self.progress,
            tuple(secret.id for secret in self.secrets or ()),
            self.trust.consent if self.applied.mode is not Mode.OFF else NO_CONSENT,
        )

    @property
    def progress(self) -> Progress:
        """How far this node is in a change of keys."""
        keys = self.keys
        uses_next = bool(keys.next_public) and keys.connected <= self.applied.moved
        return Progress(keys.round, keys.is_changing, uses_next)

    @property
    def devices(self) -> tuple[str, ...]:
        """The names of the WireGuard devices that the node has, or is to have."""
        return tuple(map(naming.wireguard, self.progress.rounds)) if self.has_device else ()

    @property
    def sends_clear(self) -> bool:
        """Does this node send unencrypted packets to a peer that it does not trust?"""
        return sends_clear({peer: self.applied.stage(peer) for peer in self.stages})

    def adopt(self, rounds: Sequence[int]) -> None:
        """Takes over the devices of a former process. Each belongs to one round of keys."""
        self.applied = Decisions(self.mode)
        if rounds:
            self.keys.begin(rounds[0], is_changing=len(rounds) > 1)
        self.has_device = self.is_pending = self.is_open = bool(rounds)

    def choose(self, choice: Choice | None) -> None:
        """Takes the choice of an operator for all nodes."""
        self.choice = choice

    def change_mode(self, mode: Mode) -> None:
        """Takes the next mode of this node."""
        self.mode = mode

    def learn_support(self, *, has_device: bool) -> None:
        """Takes whether the node can have a WireGuard device."""
        self.has_device = has_device

    def learn_kind(self, *, is_process: bool) -> None:
        """Takes whether a process does the work of the kernel's WireGuard."""
        self.is_process = is_process

    def learn_secrets(self, secrets: tuple[MeshSecret, ...]) -> None:
        """Takes the secrets of the mesh. The last ones stay if there are none any more, because
        packets must stay encrypted."""
        self.secrets = secrets or self.secrets or ()
        self.keys.freeze(is_frozen=self.secrets != secrets)

    def learn_devices(self, devices: Sequence[Device], *, are_peers_known: bool) -> bool:
        """Takes the state of the devices. Returns whether tunnels may change after it."""
        before = self.is_pending, self.keys.moved, self.keys.without_headers
        self.keys.learn(devices)
        self.sessions = frozenset().union(*(device.connected for device in devices))
        self.is_pending = self.is_pending and not are_peers_known
        return before != (self.is_pending, self.keys.moved, self.keys.without_headers)

    def learn_tcp_needs(self, devices: Sequence[Device]) -> bool:
        """Takes which peers WireGuard reaches over TCP only. Returns whether it is new."""
        rounds = list(zip(self.progress.rounds, devices, strict=False))
        return self.tcp.learn_needs(
            (Need(peer, round_) for round_, device in rounds for peer in device.by_tcp),
            (Need(peer, round_) for round_, device in rounds for peer in device.unreached),
        )

    def forget_keys(self) -> None:
        """The node publishes no key, and waits for none."""
        self.keys.forget()
        self.is_pending = False

    def take_next_keys(self, *, has_device: bool) -> None:
        """The next keys replace the old ones. Without a device for them, all tunnels stay as
        found."""
        self.is_pending = not has_device
        self.keys.take_next()

    def decide(self, stages: Mapping[PeerName, Stage]) -> None:
        """Replaces the states of all peers."""
        self.stages = stages

    def apply(self, decisions: Decisions) -> None:
        """The kernel follows these decisions now."""
        self.applied = decisions

    def open(self) -> None:
        """New pods reach the other nodes."""
        self.is_open = True

    def awaited(
        self, present: Iterable[PeerName], endpoints: Mapping[PeerName, Endpoint]
    ) -> list[PeerName]:
        """Those of the current peers that a session is still to be opened with."""
        return [
            peer
            for peer in present
            if self.stage(peer).is_encrypted
            and peer not in self.sessions
            and (peer not in endpoints or endpoints[peer].offer.key)
        ]

    def secret_with(self, offer: Offer) -> MeshSecret | None:
        """The secret for the pre-shared key with the node that publishes this. None: there is no
        common one."""
        if self.keys.are_frozen:
            return None
        return common_secret(self.secrets or (), offer.secret_ids)

    def is_encrypted(self, peer: PeerName) -> bool:
        """Do packets to the peer enter WireGuard, and does it answer there?"""
        is_inside = self.applied.stage(peer).is_encrypted and not self.trust.is_clear(peer)
        return peer in self.sessions and is_inside

    def stage(self, peer: PeerName) -> Stage:
        """The state of a peer."""
        return Decisions(self.mode, self.stages).stage(peer)
