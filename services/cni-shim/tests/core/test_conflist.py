"""The conflist as runtimes read it."""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Any

from weave_cni_shim.core.conflist import CHAINABLE, render
from weave_cni_shim.core.other_entries import with_those_of


def rendered(*, mtu: int = 0, chain: Sequence[str] = ()) -> Any:
    return json.loads(render(mtu=mtu, chain=chain))


def test_s17_conflist_has_versions_for_old_and_new_runtimes() -> None:
    conflist = rendered()

    assert conflist["cniVersion"] == "1.0.0"
    assert conflist["cniVersions"] == ["0.4.0", "1.0.0", "1.1.0"]


def test_conflist_has_our_plugin_first() -> None:
    conflist = rendered(chain=CHAINABLE)

    assert [plugin["type"] for plugin in conflist["plugins"]] == ["weave-net", "portmap"]
    assert conflist["name"] == "weave"


def test_s53_plugins_declare_their_capabilities() -> None:
    declared = {
        plugin["type"]: plugin["capabilities"] for plugin in rendered(chain=CHAINABLE)["plugins"]
    }

    assert declared == {
        "weave-net": {"ips": True, "mac": True, "portMappings": True, "bandwidth": True},
        "portmap": {"portMappings": True},
    }


def test_conflist_declares_port_mappings_without_portmap() -> None:
    assert "portMappings" in rendered()["plugins"][0]["capabilities"]


def test_conflist_has_an_mtu_only_when_set() -> None:
    assert "mtu" not in rendered()["plugins"][0]
    assert rendered(mtu=1400)["plugins"][0]["mtu"] == 1400


def test_conflist_offers_the_versions_of_the_whole_chain() -> None:
    def versions(*offered: str) -> tuple[str, list[str]]:
        conflist = json.loads(render(mtu=0, chain=["portmap"], versions=offered))
        return conflist["cniVersion"], conflist["cniVersions"]

    assert versions("0.4.0", "1.0.0") == ("1.0.0", ["0.4.0", "1.0.0"])
    assert versions("0.4.0") == ("0.4.0", ["0.4.0"])


def test_router_stands_in_only_for_our_own_portmap() -> None:
    ours, edited = rendered(chain=["portmap"]), rendered()
    edited["plugins"].append({"type": "portmap", "conditionsV4": ["-s", "192.0.2.0/24"]})

    merged = with_those_of(edited, ours, with_keys=True)

    kept = ["keepHostPorts" in each["plugins"][0] for each in (ours, edited, merged)]
    assert kept == [True, False, False]
