"""Loads the programs, or adopts those that a former router has left at the devices.

A router adopts only programs from the same compiled file, so it never reads a map of another
release. The map `weave_digest` names the file. It is written after the self-test has passed.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from pathlib import Path

from weave_router.features.fast_path.kernel import self_test
from weave_router.features.fast_path.kernel.layout import CONFIG_BYTES, FIRST, Config
from weave_router.features.fast_path.kernel.library import Library, Loaded, Map
from weave_router.features.fast_path.kernel.places import Program

_DIGEST, _CONFIG = "weave_digest", "weave_config"
_MAPS = (
    *(_DIGEST, _CONFIG, "weave_flows", "weave_peers", "weave_note", "weave_counters"),
    *("weave_arrivals", "weave_tallies", "weave_admitted", "weave_asking", "weave_resets"),
)


@dataclass(frozen=True, slots=True)
class Held:
    """Tested programs by name, and their maps. `descriptors.close()` ends their use."""

    programs: dict[str, Program]
    loaded: Loaded
    config: Config
    descriptors: contextlib.ExitStack


def load(library: Library, path: Path, names: Iterable[str], running: Collection[int]) -> Held:
    """Returns the programs with these names, switched off. `running` has the ids of the router's
    programs at all devices. Raises OSError if the kernel cannot run them."""
    digest = hashlib.sha256(path.read_bytes()).digest()
    with contextlib.ExitStack() as descriptors:
        programs, maps = _former(library, running, digest, descriptors)
        # A node without pods has lost the programs for pods.
        loaded = descriptors.enter_context(contextlib.closing(library.load(path, maps)))
        if maps:
            config = Config.after(loaded.map(_CONFIG).read(FIRST, CONFIG_BYTES))
        else:
            config = Config(unwraps_ipv6=self_test.run(library, loaded))
        loaded.map(_CONFIG)[FIRST], loaded.map(_DIGEST)[FIRST] = config.to_bytes(), digest
        for name in set(names) - programs.keys():
            descriptor = loaded.program(name)
            for each in _MAPS:
                loaded.map(each).bind(descriptor)
            programs[name] = Program(name, descriptor, library.describe(descriptor).id)
        return Held(programs, loaded, config, descriptors.pop_all())


def _former(
    library: Library, running: Collection[int], digest: bytes, descriptors: contextlib.ExitStack
) -> tuple[dict[str, Program], dict[str, int]]:
    """Returns running programs of this file that share their maps, and descriptors of the maps."""
    programs: dict[str, Program] = {}
    maps: dict[str, int] = {}
    shared: frozenset[int] | None = None
    for number in sorted(running, reverse=True):
        # A program is gone when its last device is.
        with contextlib.suppress(FileNotFoundError), contextlib.ExitStack() as opened:
            descriptor = library.call("bpf_prog_get_fd_by_id", number)
            opened.callback(os.close, descriptor)
            found = library.describe(descriptor)
            if shared is None and (maps := _maps_of_file(library, found.maps, digest, opened)):
                shared = found.maps
            if found.maps == shared:
                programs[found.name] = Program(found.name, descriptor, number)
                descriptors.enter_context(opened.pop_all())
    return programs, maps


def _maps_of_file(
    library: Library, ids: Iterable[int], digest: bytes, opened: contextlib.ExitStack
) -> dict[str, int]:
    """Returns descriptors of the maps by name. Empty: they belong to another file."""
    maps = {}
    for number in ids:
        descriptor = library.call("bpf_map_get_fd_by_id", number)
        opened.callback(os.close, descriptor)
        name, size = Map(library, descriptor).describe()
        if name in _MAPS and (name != _DIGEST or size == len(digest)):
            maps[name] = descriptor
    is_whole = len(maps) == len(_MAPS)
    is_same = is_whole and Map(library, maps[_DIGEST]).read(FIRST, len(digest)) == digest
    return maps if is_same else {}
