"""The files of a node that moves from the flannel inside k3s."""

import json
import shutil

import pytest

from weave_cni_shim.core.conflist import render
from weave_cni_shim.host.k3s import K3sFolders
from weave_cni_shim.host.migration import SwitchedConflist
from weave_model.errors import Conflict, NotReady

CHAIN = ["portmap", "bandwidth"]
OLD, OURS = "k3s/agent/etc/cni/net.d/10-flannel.conflist", "net.d/05-weave.conflist"
COPY = "k3s/agent/etc/cni/net.d/05-weave.conflist"
MIRROR = {COPY, "k3s/data/cni/weave-net", "k3s/data/cni/weave-portmap"}
SETTINGS = "k3s/agent/etc/containerd/config.toml"
FLANNEL_OFF = "[plugins.'io.containerd.cri.v1.runtime']\n"
FLANNEL_ON = f"""{FLANNEL_OFF}[plugins.'io.containerd.cri.v1.runtime'.cni]
  bin_dirs = ["/var/lib/rancher/k3s/data/cni"]
  conf_dir = "/var/lib/rancher/k3s/agent/etc/cni/net.d"
"""


def listing(*others):
    plugins = [{"type": each} for each in ("flannel", *CHAIN, *others)]
    return json.dumps({"name": "cbr0", "cniVersion": "1.0.0", "plugins": plugins})


@pytest.fixture
def root(tmp_path):
    for name, text in {
        OLD: listing(),
        SETTINGS: FLANNEL_ON,
        "k3s/data/cni/flannel": "of k3s",
        "bin/weave-net": "/run/weave/cni/exec.sock",
        "bin/weave-portmap": "portmap",
    }.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    return tmp_path


def started(root):
    conflist = SwitchedConflist(
        root / "net.d",
        root / "state/cni",
        render(mtu=0, chain=CHAIN),
        lambda: None,
        chain=lambda: CHAIN,
        begins=True,
        k3s=K3sFolders(root / "k3s"),
        bin_dir=root / "bin",
    )
    conflist.publish()
    return conflist


def of_k3s(root):
    return {str(path.relative_to(root)) for path in root.glob("k3s/**/*") if path.is_file()}


def test_switched_node_has_our_files_in_both_places_under_the_old_name(root):
    before = of_k3s(root)

    started(root).switch()

    assert of_k3s(root) - before == MIRROR
    assert (root / COPY).read_text() == (root / OURS).read_text()
    assert json.loads((root / COPY).read_text())["name"] == "cbr0"
    assert (root / "state/cni/old-plugin-1").read_text().startswith("flannel\n")


@pytest.mark.parametrize("step", ["switch_back", "leave"])
def test_way_back_leaves_the_folders_of_k3s_as_they_were(root, step):
    before = of_k3s(root)
    started(root).switch()
    conflist = started(root)

    getattr(conflist, step)()
    conflist.publish()

    assert of_k3s(root) == before
    assert not (root / OURS).exists()


def test_there_is_no_way_back_once_flannel_is_off(root):
    conflist = started(root)
    conflist.switch()
    (root / SETTINGS).write_text(FLANNEL_OFF)

    conflist.switch_back()

    assert (conflist.is_wanted, conflist.has_old_network) == (True, False)


@pytest.mark.parametrize("settings", [FLANNEL_ON, ""])
def test_finish_waits_until_flannel_is_known_to_be_off(root, settings):
    conflist = started(root)
    conflist.switch()
    (root / SETTINGS).write_text(settings)
    with pytest.raises(Conflict, match="still runs flannel"):
        conflist.remove_old_files(root / "bin")

    (root / SETTINGS).write_text(FLANNEL_OFF)
    conflist.remove_old_files(root / "bin")
    conflist.publish()

    assert of_k3s(root) == {SETTINGS, "k3s/data/cni/flannel"}
    assert json.loads((root / OURS).read_text())["name"] == "cbr0"


@pytest.mark.parametrize(
    ("name", "text", "reason"),
    [
        (SETTINGS, FLANNEL_ON.replace("data/cni", "data/0123/bin"), "upgrade k3s"),
        (OLD, listing("istio-cni"), "chains istio-cni"),
        (OLD.replace("10-flannel", "00-multus"), '{"type": "multus"}', "calls multus"),
    ],
)
def test_switch_is_refused_if_a_copy_is_not_enough(root, name, text, reason):
    (root / name).write_text(text)

    with pytest.raises(Conflict, match=reason):
        started(root).switch()


def test_node_is_not_switched_if_the_copy_fails(root):
    shutil.rmtree(root / "k3s/data/cni")
    (root / "k3s/data/cni").touch()
    conflist = started(root)

    with pytest.raises(NotReady, match="cannot be written"):
        conflist.switch()

    assert not conflist.is_wanted
