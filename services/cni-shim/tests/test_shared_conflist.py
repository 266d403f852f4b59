"""Other programs edit the conflist, as the installers of service meshes do."""

import json
import os
import threading

import pytest

from weave_cni_shim.core.conflist import render
from weave_cni_shim.host.chain import Chain
from weave_cni_shim.host.install import Conflist
from weave_cni_shim.host.migration import SwitchedConflist

MESH = {"name": "mesh", "type": "mesh-cni", "exclude": ["kube-system"]}
TUNING = {"type": "tuning", "sysctl": {"net.core.somaxconn": "500"}}
BANDWIDTH = {"type": "bandwidth", "capabilities": {"bandwidth": True}}


@pytest.fixture
def path(tmp_path):
    return tmp_path / "10-weave.conflist"


def publish(path, *chain, mtu=0, types=None):
    """As a new process does."""
    Conflist(path, render(mtu=mtu, chain=chain, types=types)).publish()


def plugins(path):
    return json.loads(path.read_text())["plugins"]


def types(path):
    return [plugin["type"] for plugin in plugins(path)]


def edit(path, change):
    """With sorted keys and another layout, as Go writes JSON."""
    body = json.loads(path.read_text())
    change(body)
    path.write_text(json.dumps(body, sort_keys=True, indent=4))


def insert(path, entry, at=99):
    edit(path, lambda body: body["plugins"].insert(at, entry))


@pytest.mark.parametrize("at", [0, 1, 2])
@pytest.mark.parametrize("mode", [0o644, 0o600])
def test_file_with_the_entry_of_another_program_is_not_written_again(path, at, mode):
    publish(path, "portmap")
    insert(path, MESH, at)
    path.chmod(mode)
    edited = path.stat().st_ino, path.stat().st_mode, path.read_bytes()

    publish(path, "portmap")

    assert (path.stat().st_ino, path.stat().st_mode, path.read_bytes()) == edited
    assert [each.name for each in path.parent.iterdir()] == [path.name]


def test_own_entries_follow_the_options_between_those_of_others(path):
    publish(path, "portmap")
    insert(path, TUNING, 1)
    insert(path, MESH)
    edit(path, lambda body: body.update(disableGC=True))
    path.chmod(0o600)

    publish(path, "portmap", "bandwidth", mtu=1300, types={"portmap": "weave-portmap"})
    assert types(path) == ["weave-net", "tuning", "weave-portmap", "mesh-cni"]
    assert plugins(path)[0]["mtu"] == 1300

    publish(path)
    assert plugins(path) == [json.loads(render(mtu=0, chain=()))["plugins"][0], TUNING, MESH]
    assert json.loads(path.read_text())["disableGC"]
    assert path.stat().st_mode & 0o777 == 0o600


def test_entry_that_its_program_has_removed_stays_away(path):
    conflist = Conflist(path, render(mtu=0, chain=()))
    conflist.publish()
    insert(path, MESH)
    conflist.publish()

    edit(path, lambda body: body["plugins"].pop())
    conflist.publish()

    assert types(path) == ["weave-net"]


def test_reference_plugin_that_an_operator_added_stays_and_never_runs_twice(path):
    publish(path)
    insert(path, limited := BANDWIDTH | {"ingressRate": 1000, "ingressBurst": 1000})

    for chain in ((), ("bandwidth",), ()):
        publish(path, *chain)
        assert plugins(path)[1:] == [limited]
        assert not plugins(path)[0]["capabilities"].get("bandwidth")


def test_own_entry_takes_over_from_the_bandwidth_plugin_that_0_4_0_chained(path):
    body = json.loads(render(mtu=0, chain=()))
    body["plugins"].append(BANDWIDTH | {"type": "weave-bandwidth"})
    path.write_text(json.dumps(body | {"weaveNetChain": ["bandwidth"]}))

    publish(path, "bandwidth")

    assert [each["capabilities"]["bandwidth"] for each in plugins(path)] == [True]
    assert types(path) == ["weave-net"]


def test_reference_plugins_in_the_file_of_a_former_release_follow_the_options(path):
    own = {"type": "weave-net", "capabilities": {"ips": True, "mac": True}}
    path.write_text(json.dumps({"name": "weave", "plugins": [own, BANDWIDTH, MESH]}))

    publish(path)

    assert types(path) == ["weave-net", "mesh-cni"]


def test_file_that_everybody_may_write_is_closed(path):
    publish(path)
    path.chmod(0o666)

    publish(path)

    assert path.stat().st_mode & 0o777 == 0o644


def test_file_that_another_program_is_just_writing_is_not_replaced(path):
    publish(path)
    insert(path, MESH)
    whole = path.read_text()
    path.write_text(whole[:20])
    writer = threading.Timer(0.1, path.write_text, [whole])
    writer.start()

    publish(path)

    writer.join()
    assert [each.name for each in path.parent.iterdir()] == [path.name]
    assert path.read_text() == whole


def test_broken_file_is_replaced_and_the_renamed_file_of_weave_net_stays(path):
    path.write_text(original := json.dumps({"plugins": [{"type": "weave-net"}]}))
    conflist = Conflist(path, render(mtu=0, chain=()))
    conflist.publish()
    path.write_text("{")
    os.utime(path, (0, 0))

    conflist.publish()
    assert types(path) == ["weave-net"]

    conflist.leave()
    assert path.read_text() == original


def test_entries_in_the_conflist_of_weave_net_are_taken_over(path):
    path.write_text(json.dumps({"plugins": [{"type": "weave-net"}, {"type": "portmap"}, MESH]}))

    publish(path, "portmap")

    assert types(path) == ["weave-net", "portmap", "mesh-cni"]


def test_entries_follow_a_migration_in_both_directions(tmp_path):
    old, ours = tmp_path / "10-flannel.conflist", tmp_path / "05-weave.conflist"
    entries = [{"type": "flannel"}, TUNING, {"type": "portmap"}]
    old.write_text(json.dumps({"name": "cbr0", "cniVersion": "0.3.1", "plugins": entries}))
    text = render(mtu=0, chain=["portmap"])
    conflist = SwitchedConflist(
        tmp_path, tmp_path / "cni/state", text, lambda: None, chain=lambda: ["portmap"], begins=True
    )
    assert conflist.other_plugins() == ["tuning"]

    conflist.switch()
    assert types(ours) == ["weave-net", "tuning", "portmap"]

    insert(ours, MESH)
    conflist.switch_back()
    assert plugins(old) == [*entries, MESH]

    conflist.switch()
    conflist.remove_old_files(tmp_path / "bin")
    conflist.end_migration()
    conflist.publish()
    assert types(ours) == ["weave-net", "tuning", "portmap", "mesh-cni"]


@pytest.mark.parametrize(
    ("answer", "offered"),
    [
        ('["0.3.1", "0.4.0"]', ["0.4.0"]),
        ('["0.4.0", "1.0.0"]', ["0.4.0", "1.0.0"]),
        ('["0.4.0", "1.0.0", "1.1.0"]', ["0.4.0", "1.0.0", "1.1.0"]),
        ("nonsense", ["0.4.0", "1.0.0"]),
        (None, ["0.4.0", "1.0.0"]),
    ],
)
async def test_conflist_offers_only_versions_that_the_plugins_of_others_support(
    tmp_path, answer, offered
):
    if answer:
        (tmp_path / "mesh-cni").write_text(f"#!/bin/sh\necho '{{\"supportedVersions\": {answer}}}'")
        (tmp_path / "mesh-cni").chmod(0o755)
    offers, others = [], ["mesh-cni"]
    chain = Chain(["none"], tmp_path, offers.append, others=lambda: others)

    assert await chain.why_not_ready() == ""
    others.clear()
    assert await chain.why_not_ready() == ""

    assert (offers[0], offers[-1]) == (offered, ["0.4.0", "1.0.0", "1.1.0"])


def test_switch_back_brings_no_entry_that_was_removed_meanwhile(tmp_path):
    old, ours = tmp_path / "10-flannel.conflist", tmp_path / "05-weave.conflist"
    old.write_text(json.dumps({"plugins": [{"type": "flannel"}, {"type": "portmap"}, MESH]}))
    text = render(mtu=0, chain=["portmap"])
    conflist = SwitchedConflist(
        tmp_path, tmp_path / "cni/state", text, lambda: None, chain=lambda: ["portmap"], begins=True
    )
    conflist.switch()
    edit(ours, lambda body: body["plugins"].pop())
    insert(ours, TUNING, 1)

    conflist.switch_back()

    assert json.loads(old.read_text()) == {
        "plugins": [{"type": "flannel"}, TUNING, {"type": "portmap"}]
    }


@pytest.mark.parametrize("wrong", [{"name": "x"}, "text", {"type": 5}])
def test_only_an_entry_that_no_runtime_accepts_is_removed(path, wrong, caplog):
    publish(path)
    insert(path, wrong)
    insert(path, MESH)

    publish(path)

    assert types(path) == ["weave-net", "mesh-cni"]
    assert "without a type" in caplog.text
