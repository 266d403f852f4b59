"""The entries that other programs add to a conflist, such as the plugins of service meshes."""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping
from typing import Any

from weave_cni_shim.core.conflist import BANDWIDTH, CHAINABLE, KEEPS_HOST_PORTS, WRITTEN_BY_US
from weave_model.footprint import FOOTPRINT

Body = Mapping[str, Any]

# The plugin that creates the interface: ours, or that of an old network.
_MAIN = "main"
_ROLES = {
    **dict.fromkeys((FOOTPRINT.executable, "weave-net", "flannel", "calico"), _MAIN),
    **{f"weave-{name}": name for name in CHAINABLE},
}
# We write these keys at times, so they are never those of another program.
_OWN_KEYS = ("disableCheck",)


def parse(content: bytes) -> dict[str, Any] | None:
    """A conflist, or None. Entries without a type are left out: a runtime would refuse the file."""
    try:
        body: dict[str, Any] = json.loads(content)
        entries = body["plugins"]
    except ValueError, LookupError, TypeError, RecursionError:
        return None
    if not isinstance(entries, list):
        return None
    valid = [e for e in entries if isinstance(e, dict) and isinstance(e.get("type"), str)]
    return body | {"plugins": valid}


def of_others(body: Body) -> list[Body]:
    """The entries that the network itself has not written."""
    own = _own_roles(body)
    return [entry for entry in body["plugins"] if _role(entry) not in own]


def with_those_of(present: Body, wanted: Body, *, with_keys: bool) -> dict[str, Any]:
    """`wanted` with the entries of others from `present`, each in its place.

    `with_keys`: also with their keys beside `plugins`. If another program has chained a reference
    plugin that we want, too, its entry stays and ours is left out: neither can run twice.
    """
    own = _own_roles(present)
    taken = {_role(entry) for entry in of_others(present)}
    ours = {_role(entry): entry for entry in wanted["plugins"] if _role(entry) not in taken}
    if "portmap" in taken and KEEPS_HOST_PORTS in ours.get(_MAIN, ()):
        ours[_MAIN] = _without_host_ports(ours[_MAIN])
    if BANDWIDTH in taken and BANDWIDTH in (declared := _capabilities(ours.get(_MAIN, {}))):
        ours[_MAIN] = {**ours[_MAIN], "capabilities": {**declared, BANDWIDTH: False}}
    # An entry stays before the next one of ours, so that a last entry remains the last.
    before: dict[str, list[Body]] = {}
    waiting: list[Body] = []
    for entry in present["plugins"]:
        if _role(entry) not in own:
            waiting.append(entry)
        elif _role(entry) in ours:
            before.setdefault(_role(entry), []).extend(waiting)
            waiting = []
    plugins = [each for role, entry in ours.items() for each in (*before.get(role, ()), entry)]
    keys = {key: value for key, value in present.items() if with_keys and key not in _OWN_KEYS}
    return {
        **keys,
        **wanted,
        "plugins": [*plugins, *waiting],
        WRITTEN_BY_US: [role for role in ours if role != _MAIN],
    }


def given_back(old: Body, ours: Body) -> dict[str, Any]:
    """The conflist of an old network, with the entries of others as ours has them now."""
    others = of_others(old)
    bare = {**old, "plugins": [entry for entry in old["plugins"] if entry not in others]}
    return {**old, "plugins": with_those_of(ours, bare, with_keys=False)["plugins"]}


def _without_host_ports(main: Body) -> Body:
    """The portmap of an operator may have conditions, which the router's rules would lack."""
    entry = {key: value for key, value in main.items() if key != KEEPS_HOST_PORTS}
    return entry | {"capabilities": {**main["capabilities"], "portMappings": False}}


def _capabilities(entry: Body) -> Body:
    declared = entry.get("capabilities")
    return declared if isinstance(declared, dict) else {}


def _role(entry: Body) -> str:
    return _ROLES.get(entry["type"], str(entry["type"]))


def _own_roles(body: Body) -> Collection[str]:
    """Former releases and other networks have no such list. The reference plugins are theirs."""
    listed = body.get(WRITTEN_BY_US)
    is_valid = isinstance(listed, list)
    return (_MAIN, *(name for name in CHAINABLE if not is_valid or name in (listed or ())))
