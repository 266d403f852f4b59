"""The part of `PeerPaths` that is the same for all peers: mode, secrets and WireGuard devices."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from weave_model.errors import Conflict, NotReady
from weave_model.peer import PeerName
from weave_router.core import naming
from weave_router.core.changes.keys import changed
from weave_router.core.chosen_mode import Choice, Said, StoredMode, choose, latest, next_mode
from weave_router.core.encryption import Mode, Offer
from weave_router.core.key_change import MAX_KEY_ROUND, START, Progress, following
from weave_router.core.paths.facts import Facts
from weave_router.core.planner.wireguard import Found
from weave_router.core.shared_keys import MeshSecret, common_secret

# sleeve carries packets while the router restarts, and needs less time to take a device.
PATIENCE_S = 5.0
# How long the old device stays after the last packet to it: others may still be in flight.
_IN_FLIGHT_S = 2.0
# A choice from the far future would end all others, so it does not count. Clocks may differ by
# this much.
_AHEAD_MS = 24 * 3600 * 1000
_MAX_NAMED = 3
_ADVICE = "set WEAVE_PASSWORD on all nodes"
_NO_WIREGUARD = (
    "the kernel has no WireGuard: load the module `wireguard`, run sleeve, or turn encryption off"
    " on all nodes (on plain hosts WEAVE_PASSWORD turns it on, unless WEAVE_ENCRYPTION=off)"
)


class Device(NamedTuple):
    """A WireGuard device as it was last read, and the key that it was given for each peer."""

    found: Found
    keys: Mapping[PeerName, bytes]

    @property
    def connected(self) -> frozenset[PeerName]:
        """The peers that have a session with it."""
        return frozenset(peer for peer, key in self.keys.items() if key in self.found.answered)

    def changed_peers(self, before: Device) -> set[PeerName]:
        """The peers that have another key or state than in an earlier reading."""
        if before is self:
            return set()
        old, new = before.found, self.found
        keys = changed(old.sources, new.sources) | changed(old.places, new.places)
        keys.update(old.answered ^ new.answered, old.without_headers ^ new.without_headers)
        keys.update(old.by_tcp ^ new.by_tcp, old.unreached ^ new.unreached)
        return changed(before.keys, self.keys) | {p for p, key in self.keys.items() if key in keys}


class Failure(NamedTuple):
    """The device of a key round cannot be used."""

    round: int
    error: str
    since: float


_NO_DEVICE = Device(Found(b"", frozenset()), {})


@dataclass(slots=True)
class OwnEncryption:
    """Only `PeerPaths` and its `DeviceRequests` change it."""

    # The option of this process, and the last one that became a choice. The option is the mode of
    # the first start. Another option at a later start is a new choice.
    option: Mode
    followed: Mode
    mode: Mode
    choice: Choice | None = None
    # The last secrets stay if the mesh loses them. Then the devices take no new keys of peers.
    secrets: tuple[MeshSecret, ...] | None = None
    is_frozen: bool = False
    # Whether the node can have a device. None: it needed none so far.
    has_wireguard: bool | None = None
    is_sleeve: bool = False
    progress: Progress = START
    devices: dict[int, Device] = field(default_factory=dict)
    failure: Failure | None = None
    # Peers whose packets take the device with the next key.
    moved: frozenset[PeerName] = frozenset()
    # A former process left the device, or it replaces one with an outdated key. All tunnels stay as
    # found until it has its peers.
    is_pending: bool = False
    # When the old device was no longer needed.
    _free_since: float | None = None

    @property
    def chosen(self) -> Mode:
        """The mode that this node changes to, or has."""
        return self.choice.mode if self.choice is not None else self.mode

    @property
    def stored(self) -> StoredMode:
        """What the next process needs."""
        return StoredMode(self.mode, self.followed, self.choice)

    @property
    def names(self) -> tuple[str, ...]:
        """The devices that the node has, or is to have."""
        return tuple(map(naming.wireguard, self.progress.rounds)) if self.has_wireguard else ()

    @property
    def key(self) -> bytes:
        """The public key. Empty: there is none."""
        return self.device(self.progress.round).found.key

    @property
    def lacks_secret(self) -> bool:
        """Whether the node should encrypt, but any host could publish a key."""
        return self.mode is not Mode.OFF and self.secrets == ()

    def device(self, round_: int) -> Device:
        """The device of a key round."""
        return self.devices.get(round_, _NO_DEVICE)

    def round_of(self, peer: PeerName) -> int:
        """The key round of the device that packets to a peer take."""
        return self.progress.round + (peer in self.moved)

    def has_session(self, peer: PeerName) -> bool:
        """Whether the peer answers one of the devices."""
        return any(keys.get(peer) in found.answered for found, keys in self.devices.values())

    def takes_tcp(self, peer: PeerName) -> bool:
        """Whether one of the devices reaches the peer over TCP."""
        return any(keys.get(peer) in found.by_tcp for found, keys in self.devices.values())

    def secret_with(self, offer: Offer) -> MeshSecret | None:
        """The secret for the pre-shared key with a peer. None: there is no common one."""
        return None if self.is_frozen else common_secret(self.secrets or (), offer.secret_ids)

    def progress_with(self, moved: frozenset[PeerName]) -> Progress:
        """How far the key rotation is, if the kernel has moved these peers."""
        old, new = self.device(self.progress.round), self.device(self.progress.round + 1)
        return replace(self.progress, uses_next=bool(new.found.key) and old.connected <= moved)

    def choose(self, mode: Mode, facts: Facts, unix_ms: int) -> None:
        """Chooses a mode for all nodes. Raises Conflict or NotReady."""
        if mode is not Mode.OFF and facts.cannot_encrypt:
            raise Conflict(facts.cannot_encrypt)
        if mode is not Mode.OFF and facts.secrets == ():
            raise Conflict(f"the mesh has no secret: {_ADVICE} first")
        if not facts.knows_endpoints:
            raise NotReady("the other nodes are not known yet: wait until this node is ready")
        self.choice = choose(mode, unix_ms, self._latest(facts, unix_ms))
        self.followed = self.option

    def step_mode(self, facts: Facts, unix_ms: int, *, sends_clear: bool) -> None:
        """Takes the next step to the chosen mode, if it costs no packet."""
        self.choice = self._latest(facts, unix_ms)
        if self.option is not self.followed:
            self.choice, self.followed = choose(self.option, unix_ms, self.choice), self.option
        stays_off = self.mode is Mode.OFF and (facts.cannot_encrypt or facts.options is None)
        if self.mode is not self.chosen and not stays_off:
            others = [
                Said(facts.offer(p).mode if p in facts.endpoints else None, facts.sends_clear(p))
                for p in (peer.name for peer in facts.peers or ())
            ]
            self.mode = next_mode(self.mode, self.chosen, others, sends_clear=sends_clear)

    def rotate(self, facts: Facts, title: Callable[[PeerName], str]) -> None:
        """Begins a key rotation of all nodes. Raises Conflict."""
        if self.mode is Mode.OFF or not self.key:
            raise Conflict("this node does not encrypt packets, so it has no keys to change")
        if self.is_frozen:
            raise Conflict(f"the mesh has no secret: {_ADVICE} first")
        if self.progress.round >= MAX_KEY_ROUND:
            raise Conflict(
                "the number of changes is at its limit: turn encryption off, and boot all nodes"
            )
        offers = ((peer, facts.offer(peer)) for peer in sorted(facts.present))
        late = [p for p, o in offers if o.key and o.progress != Progress(self.progress.round)]
        if self.progress.is_changing or late:
            where = ", ".join(map(title, late[:_MAX_NAMED])) or "this node"
            raise Conflict(
                f"the last change of keys has not finished on {where}: wait until it has"
            )
        self.progress = replace(self.progress, is_changing=True)

    def learn_devices(self, devices: dict[int, Device], facts: Facts) -> None:
        """Packets take the next key once a peer answers there, and return if the peer loses it."""
        old = self.progress.round
        self.devices, self.is_sleeve = devices, devices[max(devices)].found.is_process
        offers = ((peer, facts.offer(peer)) for peer in self.moved)
        lost = {peer for peer, offer in offers if offer.key_of(old) and not offer.key_of(old + 1)}
        self.moved = self.moved - lost | self.device(old + 1).connected

    def step_keys(self, facts: Facts, moved: frozenset[PeerName], now: float) -> None:
        """Takes the next step of a key rotation, if it costs no packet. The kernel has `moved`."""
        if self.is_pending or self.is_frozen or not facts.knows_endpoints or not facts.options:
            return
        others = {p: e.offer.progress for p, e in facts.endpoints.items() if e.offer.key}
        others.pop(facts.options.name, None)
        before = self.progress_with(moved)
        connected = [others.get(peer) for peer in self.device(before.round).connected]
        after = following(before, others.values(), connected)
        since = now if self._free_since is None else self._free_since
        waits = after != before and before.is_changing and now - since < _IN_FLIGHT_S
        self._free_since = since if waits else None
        if not waits:
            self.progress = Progress(after.round, after.is_changing)
            if after.round != before.round:
                self.is_pending, self.moved = after.round not in self.devices, frozenset()

    def forget_keys(self) -> None:
        """The node publishes no key, and waits for none."""
        self.devices, self.is_pending = {}, False

    def why_not_followed(self) -> str:
        """Not empty while the option `on` counts, and this node has no key yet. A rollout waits for
        this. The mode itself becomes `on` only when all nodes can encrypt."""
        counts = self.option is not self.followed or self.chosen is Mode.ON
        if self.option is Mode.ON and counts and (self.mode is Mode.OFF or not self.key):
            return "encryption is on: waiting for a WireGuard device, or for sleeve"
        return ""

    def faults(self, facts: Facts, now: float, *, is_in_use: bool) -> Iterator[tuple[str, bool]]:
        """Why the node cannot encrypt, and whether that stops its pods. `is_in_use`: packets to
        some peers enter the device."""
        # The option must be `on`, too: a choice reaches the agents before an upgrade brings sleeve.
        is_required = self.option is self.chosen is Mode.ON
        effect, reason = "packets are not encrypted", ""
        is_cut = is_in_use or self.mode is Mode.ON
        if self.mode is Mode.OFF:
            if self.chosen is not Mode.OFF and facts.cannot_encrypt:
                chosen = f"the mode of encryption for all nodes is `{self.chosen}`"
                yield f"{chosen}, but {facts.cannot_encrypt}", is_required
        elif self.has_wireguard is False:
            reason = _NO_WIREGUARD
        elif self.lacks_secret:
            reason = f"the mesh has no secret: {_ADVICE}"
        elif (failure := self.failure) and now - failure.since >= PATIENCE_S:
            reason = f"the device {naming.wireguard(failure.round)} cannot be used: {failure.error}"
            if failure.round != self.progress.round:
                # A peer that has finished the rotation has no old device any more.
                rounds = (each.offer.progress.round for each in facts.endpoints.values())
                is_cut = bool(self.moved) or failure.round in rounds
                effect, is_required = "the keys cannot change", False
        elif self.is_frozen:
            frozen = "the mesh has no secret any more, so this node accepts no new keys"
            yield f"{frozen}: {_ADVICE}", self.mode is Mode.ON
        if reason:
            effect = "no packets pass to other nodes" if is_cut else effect
            yield f"{effect}: {reason}", is_cut or is_required

    def _latest(self, facts: Facts, unix_ms: int) -> Choice | None:
        told = (endpoint.choice for endpoint in facts.endpoints.values())
        return latest([self.choice, *(c for c in told if c and c.at_ms <= unix_ms + _AHEAD_MS)])
