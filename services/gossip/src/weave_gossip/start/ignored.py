"""Environment variables of Weave Net that have no effect here."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

_VARIABLES = (
    "CHECKPOINT_DISABLE",
    "DB_PREFIX",
    "EXTRA_ARGS",
    "HAIRPIN_MODE",
    "HOST_ROOT",
    "IPTABLES_BACKEND",
    "WEAVE_EXPOSE_IP",
    "WEAVE_NO_BRIDGED_FASTDP",
    "WEAVE_NO_FASTDP",
    "WEAVE_STATUS_ADDR",
)
_RENAMED = {
    "WEAVE_CNI_PLUGIN_DIR": "WEAVE_BIN_DIR",
    "WEAVE_DEBUG": "WEAVE_LOG_LEVEL=debug",
    "WEAVE_PORT": "WEAVE_MESH_PORT",
}


def warnings(environ: Mapping[str, str]) -> Iterator[str]:
    """One warning for all variables without a replacement, and one for each other variable."""
    if ignored := [name for name in _VARIABLES if environ.get(name)]:
        yield f"{', '.join(ignored)}: no effect here; see docs/from-weave-net.md"
    for name, instead in _RENAMED.items():
        if environ.get(name):
            yield f"{name}: no effect here; use {instead}"
