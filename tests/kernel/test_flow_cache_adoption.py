"""A restarted router continues with the programs and maps that it finds (docs/adr/0022)."""

from __future__ import annotations

import os
import socket
from dataclasses import replace
from pathlib import Path

import pytest

from tests.kernel.test_flow_cache import PROGRAMS
from tests.kernel.test_flow_cache_places import COUNTS, WANTED, Host, clsact, host, tcx
from weave_router.features.fast_path.kernel.layout import CONFIG_BYTES, FIRST, Config
from weave_router.features.fast_path.kernel.library import Attached, Library, Map

# Fixtures.
__all__ = ["clsact", "host", "tcx"]

pytestmark = pytest.mark.kernel


def running(host: Host) -> set[Attached]:
    """The programs of the router at all devices."""
    present = host.space.call(lambda: [host.places.at(i) for i, _ in socket.if_nameindex()])
    library, found = Library(), set()
    for number in {number for each in present for ids in each.ours.values() for number in ids}:
        descriptor = library.call("bpf_prog_get_fd_by_id", number)
        found.add(library.describe(descriptor))
        os.close(descriptor)
    return found


def epoch(host: Host) -> int:
    """The epoch that the running programs read."""
    library, values = Library(), []
    for number in running(host).pop().maps:
        descriptor = library.call("bpf_map_get_fd_by_id", number)
        if Map(library, descriptor).describe() == ("weave_config", CONFIG_BYTES):
            values.append(Map(library, descriptor).read(FIRST, CONFIG_BYTES))
        os.close(descriptor)
    return Config.after(*values).epoch - 1


def test_the_next_router_keeps_programs_and_maps(host: Host) -> None:
    host.arrange()
    before = running(host)

    host.start()
    host.arrange()

    assert len(before) == sum(COUNTS.values())
    assert running(host) == before


def test_the_next_router_repeats_no_epoch(host: Host) -> None:
    host.arrange()
    epochs = [epoch(host)]

    host.start()
    epochs.append(epoch(host))
    assert host.router is not None
    host.router.invalidate()
    epochs.append(epoch(host))

    assert epochs == sorted(set(epochs))


def test_missing_programs_get_the_maps_of_the_running_one(host: Host) -> None:
    host.arrange(replace(WANTED, is_paused=True))
    of_tunnel = running(host)

    host.start()
    host.arrange()

    assert host.counts() == COUNTS
    assert of_tunnel < running(host)
    assert {each.maps for each in running(host)} == {each.maps for each in of_tunnel}


def test_a_router_of_another_release_replaces_everything(host: Host, tmp_path: Path) -> None:
    host.arrange()
    former_maps = running(host).pop().maps
    other = tmp_path / PROGRAMS.name
    other.write_bytes(PROGRAMS.read_bytes() + bytes(8))

    host.start(other)
    host.arrange()

    assert host.counts() == COUNTS
    assert not any(each.maps & former_maps for each in running(host))


def test_a_router_closes_all_that_it_has_adopted(host: Host) -> None:
    host.arrange()
    counts = []

    for _ in range(2):
        host.start()
        opened = (each.resolve().name for each in Path("/proc/self/fd").iterdir())
        counts.append(sum("bpf" in name for name in opened))

    assert counts[0] == counts[1] > 0
