"""Plugins after ours. An ADD succeeds only if all of them do."""

from __future__ import annotations

import json
from collections.abc import Sequence
from pathlib import Path

import pytest

from weave_cni_shim.core.conflist import render
from weave_cni_shim.host.chain import AUTO, NONE, Chain
from weave_cni_shim.host.install import remove_executable
from weave_model.errors import NotReady


def put(path: Path, answer: str) -> None:
    """A plugin that answers VERSION and records each call."""
    path.write_text(f"#!/bin/sh\nread request\necho asked >>{path}.calls\necho '{answer}'\n")
    path.chmod(0o755)


def speaking(*versions: str) -> str:
    return json.dumps({"cniVersion": versions[-1], "supportedVersions": versions})


@pytest.fixture
def offers() -> list[Sequence[str]]:
    return []


async def test_chain_without_names_calls_no_plugin(
    tmp_path: Path, offers: list[Sequence[str]]
) -> None:
    put(tmp_path / "portmap", speaking("1.0.0"))

    assert await Chain((NONE,), tmp_path, offers.append).why_not_ready() == ""
    assert offers == []


async def test_chain_offers_versions_that_all_plugins_support(
    tmp_path: Path, offers: list[Sequence[str]]
) -> None:
    put(tmp_path / "portmap", speaking("0.1.0", "0.4.0", "1.0.0"))
    put(tmp_path / "tuning", speaking("0.3.0", "0.4.0", "1.0.0", "1.1.0"))

    chain = Chain(("portmap",), tmp_path, offers.append, others=lambda: ["tuning"])
    reason = await chain.why_not_ready()

    assert reason == ""
    assert offers == [["0.4.0", "1.0.0"]]


async def test_chain_calls_a_plugin_again_only_when_replaced(
    tmp_path: Path, offers: list[Sequence[str]]
) -> None:
    put(tmp_path / "portmap", speaking("0.4.0", "1.0.0"))
    chain = Chain(("portmap",), tmp_path, offers.append)
    await chain.why_not_ready()
    await chain.why_not_ready()
    calls = (tmp_path / "portmap.calls").read_text()

    put(tmp_path / "new", speaking("0.4.0", "1.0.0", "1.1.0"))
    (tmp_path / "new").rename(tmp_path / "portmap")
    await chain.why_not_ready()

    assert calls == "asked\n"
    assert offers == [["0.4.0", "1.0.0"], ["0.4.0", "1.0.0", "1.1.0"]]


async def test_chain_adds_portmap_while_the_host_has_a_working_one(
    tmp_path: Path, offers: list[Sequence[str]]
) -> None:
    iptables = [True]
    chain = Chain((AUTO,), tmp_path, offers.append, lambda: bool(iptables))
    assert (await chain.why_not_ready(), chain.names) == ("", ("bandwidth",))

    put(tmp_path / "portmap", speaking("0.4.0", "1.0.0"))
    assert (await chain.why_not_ready(), chain.names) == ("", ("portmap", "bandwidth"))
    put(tmp_path / "portmap", "no JSON")
    assert (await chain.why_not_ready(), chain.names) == ("", ("bandwidth",))
    assert offers == [["0.4.0", "1.0.0"], ["0.4.0", "1.0.0", "1.1.0"]]

    put(tmp_path / "portmap", speaking("0.4.0", "1.0.0"))
    iptables.clear()
    assert (await chain.why_not_ready(), chain.names) == ("", ("bandwidth",))


async def test_chain_is_not_ready_while_a_plugin_is_missing(
    tmp_path: Path, offers: list[Sequence[str]]
) -> None:
    chain = Chain(("portmap",), tmp_path, offers.append)
    with pytest.raises(NotReady, match=r"chained plugin .*/portmap: No such file"):
        await chain.why_not_ready()

    put(tmp_path / "portmap", speaking("1.0.0"))

    assert await chain.why_not_ready() == ""
    assert offers == [["1.0.0"]]


async def test_chain_is_not_ready_when_a_plugin_is_too_old(
    tmp_path: Path, offers: list[Sequence[str]]
) -> None:
    put(tmp_path / "portmap", speaking("0.1.0", "0.2.0"))

    reason = await Chain(("portmap",), tmp_path, offers.append).why_not_ready()

    assert reason == (
        "chained plugins share none of 0.4.0, 1.0.0, 1.1.0: portmap ['0.1.0', '0.2.0']"
    )
    assert offers == []


@pytest.mark.parametrize("answer", ["", "no JSON", "{}", "[]", '{"supportedVersions": 1}'])
async def test_chain_is_not_ready_when_a_plugin_answer_is_invalid(
    tmp_path: Path, answer: str, offers: list[Sequence[str]]
) -> None:
    put(tmp_path / "portmap", answer)

    with pytest.raises(NotReady, match="portmap does not report its versions"):
        await Chain(("portmap",), tmp_path, offers.append).why_not_ready()


@pytest.fixture
def bundled(tmp_path_factory):
    folder = tmp_path_factory.mktemp("bundled")
    for name in ("portmap", "loopback"):
        put(folder / name, speaking("1.0.0", "1.1.0"))
    return folder


@pytest.mark.parametrize(
    "prepare",
    [
        lambda path: None,
        lambda path: path.symlink_to("/only/on/the/host/portmap"),
        lambda path: put(path, "no JSON"),
        lambda path: put(path, speaking("0.2.0")),
    ],
    ids=["absent", "absolute link", "broken", "too old"],
)
async def test_chain_brings_a_plugin_that_the_host_lacks(tmp_path, bundled, offers, prepare):
    prepare(tmp_path / "portmap")
    before = {path: path.lstat().st_ino for path in tmp_path.iterdir()}
    chain = Chain(("portmap",), tmp_path, offers.append, bundled=bundled)

    assert await chain.why_not_ready() == ""

    assert (chain.types, offers) == ({"portmap": "weave-portmap"}, [["1.0.0", "1.1.0"]])
    assert (tmp_path / "loopback").read_text() == (bundled / "loopback").read_text()
    assert remove_executable(tmp_path) == [tmp_path / "weave-portmap"]
    assert {path: path.lstat().st_ino for path in before} == before


async def test_chain_prefers_the_plugins_of_the_host(tmp_path, bundled, offers):
    put(tmp_path / "portmap", speaking("1.0.0"))
    (tmp_path / "loopback").symlink_to("/only/on/the/host/loopback")
    chain = Chain(("portmap",), tmp_path, offers.append, bundled=bundled)

    assert await chain.why_not_ready() == ""

    assert chain.types == {"portmap": "portmap"}
    assert (tmp_path / "loopback").is_symlink()


FLANNEL = json.dumps({"plugins": [{"type": "flannel"}, {"type": "portmap"}]})
PODMAN = json.dumps({"plugins": [{"type": "bridge"}, {"type": "portmap"}]})


@pytest.mark.parametrize(
    ("conflists", "portmap"),
    [
        ({}, "weave-portmap"),
        ({"87-podman.conflist": PODMAN}, "weave-portmap"),
        ({"10-weave.conflist": render(mtu=0, chain=["bandwidth"])}, "weave-portmap"),
        ({"10-weave.conflist": render(mtu=0, chain=["portmap"])}, "portmap"),
        ({"05-weave.conflist": render(mtu=0, chain=["portmap"])}, "portmap"),
        ({"10-flannel.conflist": FLANNEL}, "portmap"),
    ],
    ids=["new", "podman", "no host ports", "upgraded", "migrated", "migrating"],
)
async def test_chain_takes_the_portmap_of_the_host_only_where_pods_have_it(
    tmp_path, bundled, offers, conflists, portmap
):
    for name in ("portmap", "bandwidth"):
        put(tmp_path / name, speaking("1.0.0"))
    for name, text in conflists.items():
        (tmp_path / name).write_text(text)
    names = "portmap", "bandwidth"
    chain = Chain(names, tmp_path, offers.append, bundled=bundled, conf_dir=tmp_path)

    assert await chain.why_not_ready() == ""

    assert chain.types == {"portmap": portmap}


async def test_chain_keeps_the_portmap_of_the_host_when_the_conflist_is_deleted(
    tmp_path, bundled, offers
):
    put(tmp_path / "portmap", speaking("1.0.0"))
    (tmp_path / "10-weave.conflist").write_text(render(mtu=0, chain=["portmap"]))
    chain = Chain(("portmap",), tmp_path, offers.append, bundled=bundled, conf_dir=tmp_path)
    await chain.why_not_ready()

    (tmp_path / "10-weave.conflist").unlink()
    await chain.why_not_ready()

    assert chain.types == {"portmap": "portmap"}


async def test_portmap_that_cannot_run_limits_no_versions(tmp_path, offers):
    put(tmp_path / "portmap", speaking("0.4.0"))
    chain = Chain(("portmap",), tmp_path, offers.append, lacks_modules=lambda: True)

    assert await chain.why_not_ready() == ""

    text = render(mtu=0, chain=chain.names, runs_portmap=chain.runs_portmap)
    assert [each.get("keepHostPorts") for each in json.loads(text)["plugins"]] == [True]
    assert offers == [["0.4.0", "1.0.0", "1.1.0"]]
