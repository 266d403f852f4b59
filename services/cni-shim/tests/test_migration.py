"""The files of a node that migrates from flannel, and the DELs of its old pods."""

import json

import pytest

from weave_cni_shim.core.conflist import render
from weave_cni_shim.core.frame import Answer, encode_answer
from weave_cni_shim.host.migration import SwitchedConflist
from weave_cni_shim.testing.fixtures import host
from weave_cni_shim.testing.scripted_daemon import Daemon, run, says
from weave_kubernetes.old_networks import ALL
from weave_model.errors import Conflict

__all__ = ["host"]

OLD, OURS = "10-flannel.conflist", "05-weave.conflist"


def listing(*types):
    plugins = [{"type": each} for each in types]
    return json.dumps({"name": "cbr0", "cniVersion": "0.3.1", "plugins": plugins})


def started(folder, *, begins=True, state=None):
    text = render(mtu=0, chain=["portmap"])
    conflist = SwitchedConflist(
        folder,
        state or folder.parent / "cni",
        text,
        lambda: None,
        chain=lambda: ["portmap"],
        begins=begins,
    )
    conflist.publish()
    return conflist


def names(folder):
    return sorted(path.name for path in folder.iterdir())


@pytest.fixture
def folder(tmp_path):
    (made := tmp_path / "net.d").mkdir()
    (made / OLD).write_text(listing("flannel", "portmap"))
    return made


def test_restart_without_the_option_changes_nothing(folder):
    started(folder)
    again = started(folder, begins=False)
    assert names(folder) == [OLD]

    again.switch()
    assert started(folder, begins=False).is_wanted
    assert names(folder) == [OURS, OLD]


def test_conflist_keeps_the_name_by_which_portmap_finds_its_rules(folder, tmp_path):
    conflist = started(folder)
    conflist.switch()
    during = json.loads((folder / OURS).read_text())
    (tmp_path / "flannel").touch()
    (tmp_path / "portmap").touch()

    conflist.remove_old_files(tmp_path)
    conflist.switch_back()
    conflist.end_migration()
    started(folder, begins=False)

    assert (names(folder), names(tmp_path)) == ([OURS], ["cni", "net.d", "portmap"])
    assert (during["name"], during.pop("disableCheck")) == ("cbr0", True)
    assert json.loads((folder / OURS).read_text()) == during


@pytest.mark.parametrize(
    ("name", "text", "reason"),
    [
        ("00-multus.conf", '{"type": "multus"}', "calls multus"),
        (OLD, listing("flannel", "bandwidth"), "set cni.bandwidth=true"),
        (OLD, listing("weave-net"), "another port"),
        (OLD, "{", "cannot be read"),
        ("00-flannel.conflist", listing("flannel"), "sorts before"),
    ],
)
def test_switch_is_refused_if_pods_would_lose_something(folder, name, text, reason):
    (folder / name).write_text(text)

    with pytest.raises(Conflict, match=reason):
        started(folder).switch()

    assert OURS not in names(folder)


@pytest.mark.parametrize("plugin", {each.plugin: None for each in ALL if each.name != "Weave Net"})
def test_plugin_of_the_old_network_is_no_entry_that_follows_a_switch(folder, plugin):
    (folder / OLD).write_text(listing(plugin, "portmap", "mesh"))
    conflist = started(folder)

    conflist.switch()
    ours = json.loads((folder / OURS).read_text())
    conflist.switch_back()

    assert [each["type"] for each in ours["plugins"]] == ["weave-net", "portmap", "mesh"]
    assert (folder / OLD).read_text() == listing(plugin, "portmap", "mesh")


def test_node_switches_from_calico_and_keeps_no_file_of_it(folder, tmp_path):
    (folder / OLD).rename(folder / "10-calico.conflist").write_text(listing("calico", "portmap"))
    for path in (folder / "calico-kubeconfig", tmp_path / "calico", tmp_path / "calico-ipam"):
        path.touch()
    conflist = started(folder)

    conflist.switch()
    assert (tmp_path / "cni/old-plugin-1").read_text().startswith("calico\n")
    conflist.remove_old_files(tmp_path)

    assert (names(folder), names(tmp_path)) == ([OURS], ["cni", "net.d"])


def test_old_files_stay_on_a_node_that_is_not_switched(folder, tmp_path):
    with pytest.raises(Conflict, match="not switched"):
        started(folder).remove_old_files(tmp_path)

    assert names(folder) == [OLD]


def test_uninstall_leaves_the_old_conflist_in_force(folder):
    conflist = started(folder)
    conflist.switch()

    conflist.leave()
    conflist.switch()

    assert names(folder) == [OLD]


@pytest.fixture
def old_plugin(host, folder, tmp_path):
    """It records its calls, and fails."""
    started(folder, state=host.lib / "weave/cni").switch()
    plugin = tmp_path / "flannel"
    plugin.write_text('#!/bin/sh\ncat >"$0.$CNI_COMMAND.$CNI_CONTAINERID"; echo error; exit 1')
    plugin.chmod(0o755)
    return plugin


async def test_del_reaches_the_old_plugin_with_and_without_the_daemon(host, old_plugin):
    path = f"/absent:{old_plugin.parent}"

    outcomes = [await run(host, "DEL", CNI_PATH=path)]
    with Daemon(host.socket, says(encode_answer(Answer(0)))):
        outcomes.append(await run(host, "DEL", CNI_PATH=path, CNI_CONTAINERID="c2"))
        await run(host, "DEL", CNI_PATH=path, CNI_CONTAINERID="c3", CNI_IFNAME="net1")
        for command in ("ADD", "CHECK", "GC"):
            await run(host, command, CNI_PATH=path)

    calls = {
        each.name: json.loads(each.read_text()) for each in old_plugin.parent.glob("flannel.*")
    }
    given = {"type": "flannel", "name": "cbr0", "cniVersion": "0.3.1"}
    assert calls == {"flannel.DEL.c1": given, "flannel.DEL.c2": given}
    assert [(each.status, each.stdout) for each in outcomes] == [(0, b"")] * 2
    assert b"plugin flannel failed" in outcomes[0].stderr


async def test_del_that_the_old_plugin_has_failed_is_repeated_when_it_works(host, old_plugin):
    path = str(old_plugin.parent)
    await run(host, "DEL", CNI_PATH=path, CNI_ARGS="POD=c1")
    # Calico's plugin fails without the name of the pod.
    old_plugin.write_text(
        '#!/bin/sh\ngrep -q cbr0 && echo "$CNI_CONTAINERID:$CNI_NETNS:$CNI_ARGS" >>"$0.log"'
    )

    for name in ("c2", "c3"):
        await run(host, "DEL", CNI_PATH=path, CNI_CONTAINERID=name, CNI_NETNS="/own", CNI_ARGS=name)

    calls = old_plugin.with_suffix(".log").read_text().split()
    assert calls == ["c2:/own:c2", "c1::POD=c1", "c3:/own:c3"]


@pytest.mark.nightly
async def test_del_ends_although_the_old_plugin_hangs(host, old_plugin):
    old_plugin.write_text("#!/bin/sh\nexec sleep 60")

    assert (await run(host, "DEL", CNI_PATH=str(old_plugin.parent))).status == 0
