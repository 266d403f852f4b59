"""Runs the programs of the fast path at the devices of the node."""

from __future__ import annotations

import errno
import socket
import threading
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from weave_model.prefix import Family
from weave_netlink.socket import NetlinkSocket
from weave_router.core import naming
from weave_router.core.planner.switches import LATE_RESETS
from weave_router.features.fast_path.core.flow_cache import PAUSED, FlowCache, Found
from weave_router.features.fast_path.core.rules import PATIENCE
from weave_router.features.fast_path.kernel import adoption, foreign, layout, places
from weave_router.features.fast_path.kernel.admission import Admission
from weave_router.features.fast_path.kernel.layout import FIRST
from weave_router.features.fast_path.kernel.library import EGRESS, INGRESS, Library
from weave_router.features.fast_path.kernel.places import Present
from weave_router.features.fast_path.kernel.removal import may_be_gone, remove_all
from weave_router.kernel import sysctl
from weave_router.kernel.firewall import features
from weave_router.kernel.firewall.nftables import Nftables
from weave_router.kernel.netlink import queues

__all__ = ["Programs", "remove_all"]

# Exists only within one transaction.
_TUNNEL_DEVICE = naming.VXLAN[Family.IPV4]
_POD = {INGRESS: "weave_from_pod", EGRESS: "weave_to_pod"}
_UPLINK = {INGRESS: "weave_from_wire", EGRESS: "weave_to_wire"}
_TUNNEL = {INGRESS: "weave_from_peer", EGRESS: "weave_to_tunnel"}


class Programs:
    """The programs in the kernel. They continue when this process exits, and the next process
    adopts them. `invalidate` may run next to all other calls."""

    def __init__(self, path: Path, rtnetlink: NetlinkSocket, nft: Nftables) -> None:
        """Raises OSError if the kernel cannot run them."""
        self._rtnetlink = rtnetlink
        self._library = Library()
        self._places = places.choose(self._library, rtnetlink)
        _check_tracking()
        _check_timeouts(nft)
        names = [*_POD.values(), *_UPLINK.values(), *_TUNNEL.values()]
        present = self._present(_indexes()).values()
        running = {number for each in present for ids in each.ours.values() for number in ids}
        self._held = adoption.load(self._library, path, names, running)
        loaded = self._held.loaded
        self._settings, self._peers = loaded.map("weave_config"), loaded.map("weave_peers")
        self._counters = loaded.map("weave_counters")
        # The self-test or the former router has counted, too.
        self._counters[FIRST] = bytes(self._counters_size())
        self._config = self._held.config
        # The MTU of the path to each peer, as the programs know it.
        self._mtus: dict[bytes, int] = {}
        self._lock = threading.Lock()
        self._is_open = True
        self._admission = Admission(loaded)

    def close(self) -> None:
        """Closes the descriptors. The programs continue."""
        self._admission.close()
        with self._lock:
            self._is_open = False
            self._held.descriptors.close()

    def arrange(self, wanted: FlowCache) -> Found:
        """Runs the programs at the devices of `wanted`, and nowhere else. Raises OSError and
        NftablesError."""
        indexes = _indexes()
        present = self._present(indexes)
        left_alone = self._left_alone(wanted, present, indexes)
        # It clears the mark of the last rule.
        plan = {_TUNNEL_DEVICE: _TUNNEL}
        if not wanted.is_paused:
            plan |= {**dict.fromkeys(wanted.pods, _POD), **dict.fromkeys(wanted.uplinks, _UPLINK)}
        pods = (wanted.pods & plan.keys() & present.keys()) - left_alone.keys()
        if bare := {indexes[name] for name in pods if not present[name].ours.get(INGRESS)}:
            self._admission.withdraw(bare)
        exits = set()
        for name, found in present.items():
            # Without the programs of the uplinks, those of the tunnel device bypass nothing.
            is_left_out = name in left_alone and name != _TUNNEL_DEVICE
            programs = {} if is_left_out else plan.get(name, {})
            if reason := self._settle(indexes[name], found, programs):
                left_alone[name] = reason
            elif programs:
                exits.add(name)
        self._set_peers({a.to_bytes(): mtu for a, mtu in wanted.peers.items()})
        missing = sysctl.read(LATE_RESETS) != "1"
        device = indexes.get(_TUNNEL_DEVICE, 0)
        is_on = not missing and not wanted.is_paused
        address = wanted.address.to_bytes()
        self._configure(
            is_on=is_on,
            address=address,
            device=device,
            mac=wanted.mac,
            direct_mtu=wanted.direct_mtu,
        )
        reason = PAUSED if wanted.is_paused else ""
        if missing:
            reason = f"the setting {LATE_RESETS.replace('/', '.')} is not 1"
        counters = layout.read_counters(self._counters.read(FIRST, self._counters_size()))
        return Found(reason, counters, left_alone, frozenset(exits - wanted.pods))

    def switch_off(self) -> bool:
        """See `Datapath`."""
        was_on = self._config.is_on
        self._configure(is_on=False)
        return was_on

    def invalidate(self) -> None:
        """The next packet of each connection takes the normal path. Does nothing after `close`."""
        with self._lock:
            if self._is_open:
                self._config = self._config.next_epoch()
                self._settings[FIRST] = self._config.to_bytes()

    def _counters_size(self) -> int:
        return layout.counters_size(self._library.call("libbpf_num_possible_cpus"))

    def _configure(self, **changes: bool | bytes | int) -> None:
        with self._lock:
            config = replace(self._config, **changes)  # type: ignore[arg-type]
            if config != self._config:
                self._config = config.next_epoch()
                self._settings[FIRST] = self._config.to_bytes()

    def _left_alone(
        self, wanted: FlowCache, present: Mapping[str, Present], indexes: Mapping[str, int]
    ) -> dict[str, str]:
        kinds, filters = foreign.kinds(self._rtnetlink), foreign.filtered()
        reasons = {}
        for name, programs in present.items():
            others = kinds.get(indexes[name], set())
            if programs.count and self._places.is_single:
                others -= {queues.CLSACT}
            if name in wanted.uplinks:
                reasons[name] = foreign.at_uplink(name, others, filters)
            elif name in wanted.pods:
                reasons[name] = foreign.at_pod(name, others, filters)
                if name in wanted.new_pods and self._places.is_single and not programs.count:
                    reasons[name] = reasons[name] or "another CNI plugin may still configure it"
            elif name == _TUNNEL_DEVICE:
                reasons[name] = foreign.at_pod(name, others, filters) or _other_program(programs)
        if reasons.get(_TUNNEL_DEVICE):
            # Their programs would take packets out of the tunnel.
            reasons |= dict.fromkeys(wanted.uplinks, f"{_TUNNEL_DEVICE} is left alone")
        return {name: reason for name, reason in reasons.items() if reason}

    def _present(self, indexes: Mapping[str, int]) -> dict[str, Present]:
        found = {}
        for name, index in indexes.items():
            with may_be_gone():
                found[name] = self._places.at(index)
        return found

    def _settle(self, index: int, present: Present, programs: Mapping[int, str]) -> str:
        """Leaves exactly these programs of the router at a device. Returns why it has none."""
        reason = _other_program(present) if programs else ""
        wanted = (
            {} if reason else {way: self._held.programs[name] for way, name in programs.items()}
        )
        with may_be_gone():
            try:
                self._places.change(index, present, wanted)
            except OSError as error:
                if error.errno != errno.EEXIST:
                    raise
                return "another program filters its packets"
        return reason

    def _set_peers(self, wanted: Mapping[bytes, int]) -> None:
        for gone in set(self._peers.keys(len(FIRST))) - wanted.keys():
            del self._peers[gone]
        for address, mtu in wanted.items():
            # The programs have added the device.
            if self._mtus.get(address) != mtu:
                self._peers[address] = layout.PEER.pack(mtu, 0)
        self._mtus = dict(wanted)


def _indexes() -> dict[str, int]:
    return {name: index for index, name in socket.if_nameindex()}


def _other_program(present: Present) -> str:
    return f"another program filters its packets: {present.others[0]}" if present.others else ""


def _check_tracking() -> None:
    if sysctl.read(LATE_RESETS) is None:
        text = f"the kernel has no setting {LATE_RESETS.replace('/', '.')} (Linux 5.14)"
        raise OSError(errno.EOPNOTSUPP, text)


def _check_timeouts(nft: Nftables) -> None:
    """The rules for the fast path need them."""
    if error := features.refusal(nft, PATIENCE[0]):
        text = f"it needs timeouts of connection tracking (NF_CONNTRACK_TIMEOUT): {error}"
        raise OSError(errno.EOPNOTSUPP, text)
