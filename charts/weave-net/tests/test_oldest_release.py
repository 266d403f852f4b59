"""The chart refuses an upgrade that skips the oldest release from which one may start."""

import re
from contextlib import nullcontext

import pytest

from scripts.former_releases import unpack
from tests.k8s.rendering import Refused, one, render
from tests.k8s.seen_cluster import kinds, present, upgraded
from weave_kubernetes.testing.fixtures import server
from weave_model.version import OLDEST_LIVE

__all__ = ["present", "server"]

AGENTS = "/apis/apps/v1/namespaces/kube-system/daemonsets/weave-net"
ADVICE = re.escape(f"upgrade to {OLDEST_LIVE} first")
VERSION = "app.kubernetes.io/version"


def outcome(is_refused, cause=""):
    return pytest.raises(Refused, match=f"{cause}.*{ADVICE}") if is_refused else nullcontext()


def agents_of(version, image):
    agents = one(render(), "DaemonSet")
    template = agents["spec"]["template"]
    template["metadata"]["labels"][VERSION] = version
    for container in template["spec"]["containers"]:
        container["image"] = image
    return agents


@pytest.mark.parametrize(
    "release", ["8b88488", "ad7b1ef1", "7e9261b2", "f2279f30", "0694ada8", "8e00c089", "c6929a22"]
)
async def test_upgrade_starts_only_from_the_last_release(server, present, tmp_path, release):
    unpack(release, tmp_path)
    server.objects[AGENTS] = one(render(chart=tmp_path / "charts/weave-net"), "DaemonSet")

    with outcome(release != "c6929a22"):
        assert await upgraded(server, tmp_path, {})


@pytest.mark.parametrize(
    ("chart", "image", "is_refused"),
    [
        ("0.4.0", "example.com:5000/weave-net:0.3.0@sha256:ab", True),
        ("0.3.0", "weave-net:mine", True),
        ("0.3.0", "weave-net:0.4.0", False),
        ("0.4.0", "example.com/network:0.1.0", False),
        ("0.4.0-dev.20260131120000.g1a2b3c4d", "weave-net:mine", False),
        ("0.10.0", "weave-net:0.10.0", False),
        ("nightly", "weave-net@sha256:ab", False),
    ],
)
async def test_tag_of_a_release_counts_before_the_version_of_the_chart(
    server, present, tmp_path, chart, image, is_refused
):
    server.objects[AGENTS] = agents_of(chart, image)

    with outcome(is_refused, r"runs 0\.3\.0"):
        assert await upgraded(server, tmp_path, {})


async def test_daemon_set_of_weave_net_is_no_old_release(server, present, tmp_path):
    agents = server.objects[AGENTS] = agents_of("0.1.0", "")
    theirs = [{"name": "weave", "image": "weaveworks/weave-kube:2.8.1"}]
    agents["spec"]["template"]["spec"]["containers"] = theirs

    assert await upgraded(server, tmp_path, {})


@pytest.mark.parametrize(
    ("metadata", "is_refused"),
    [
        ({}, True),
        ({"deletionTimestamp": "2027-01-01T00:00:00Z"}, False),
        ({"labels": {"name": "other", VERSION: "0.3.0"}}, False),
    ],
)
async def test_unfinished_rollout_is_judged_by_its_pods(
    server, present, tmp_path, metadata, is_refused
):
    status = {"currentNumberScheduled": 3, "updatedNumberScheduled": 2}
    server.objects[AGENTS] = agents_of("0.4.0", "weave-net:0.4.0") | {"status": status}
    pod = agents_of("0.3.0", "weave-net:0.3.0")["spec"]["template"] | {"kind": "Pod"}
    pod["metadata"] |= {"name": "weave-net-abcde"} | metadata
    server.objects["/api/v1"]["resources"] += kinds("v1", "pods", "Pod")["resources"]
    pods = {"apiVersion": "v1", "kind": "List", "items": [pod]}
    server.objects["/api/v1/namespaces/kube-system/pods"] = pods

    with outcome(is_refused, r"pod weave-net-abcde runs 0\.3\.0"):
        assert await upgraded(server, tmp_path, {})


@pytest.mark.parametrize("tag", ["0.3.0", "v0.2.0", "0.3.0-dev.20260131120000.g1a2b3c4d"])
def test_image_of_an_older_release_is_refused(tag):
    with outcome(True, f"image.tag={tag}"):
        render({"image": {"tag": tag}})


@pytest.mark.parametrize(
    "image",
    [
        {"tag": "0.4.0"},
        {"tag": "mine"},
        {"tag": "2027.01.09"},
        {"tag": "0.1.0-mine"},
        {"repository": "example.com/network", "tag": "0.1.0"},
    ],
)
def test_other_images_are_accepted(image):
    assert render({"image": image})
