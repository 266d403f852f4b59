"""templates/cleanup.yaml, and `kubectl weave cleanup`, which creates the same pods."""

import shlex

import pytest

from tests.k8s.rendering import environment, one, render
from tests.k8s.seen_cluster import present, upgraded
from weave_cli.cluster.cleanup import daemon_set
from weave_cli.cluster.parser import make_parser
from weave_kubernetes.testing.fixtures import server

__all__ = ["present", "server"]

NAME = "weave-net-cleanup"
OWN_VALUES = {
    "name": "weave-next",
    "port": 6793,
    "cni": {"confDir": "/etc/other", "binDir": "/usr/lib/cni"},
    "image": {"repository": "example.com/weave-net", "pullSecrets": ["login"]},
}


def test_output_for_kubectl_has_no_hook_that_cleans_a_node():
    assert NAME not in str(render({}, "--set=alwaysRenderHooks=false"))


async def test_all_objects_are_hooks_and_the_job_comes_last(server, present, tmp_path):
    found = [e for e in await upgraded(server, tmp_path, {}) if e["metadata"]["name"] == NAME]

    notes = {each["kind"]: each["metadata"]["annotations"] for each in found}
    assert {each["helm.sh/hook"] for each in notes.values()} == {"post-delete"}
    assert notes.pop("Job")["helm.sh/hook-output-log-policy"] == "hook-failed"
    assert all(int(each["helm.sh/hook-weight"]) < 0 for each in notes.values())


async def test_account_expires_after_the_deadline_of_its_job(server, present, tmp_path):
    """tests/k8s/hook_accounts.py runs the Jobs."""
    items = await upgraded(server, tmp_path, {})

    expiry, job = (one(items, "Job", each)["spec"] for each in (f"{NAME}-expiry", NAME))
    assert expiry["template"]["spec"]["serviceAccountName"] == NAME
    assert expiry["ttlSecondsAfterFinished"] > job["activeDeadlineSeconds"]


@pytest.mark.parametrize("values", [{}, OWN_VALUES, {"migration": {"k3s": True}}])
async def test_printed_command_creates_the_pods_of_the_hook(server, present, tmp_path, values):
    items = await upgraded(server, tmp_path, values)
    name = f"{values.get('name', 'weave-net')}-cleanup"
    given = environment(one(items, "Job", name)["spec"]["template"]["spec"]["containers"][0])
    words = shlex.split(given["CLEANUP_COMMAND"].replace("$(IMAGE)", given["IMAGE"]))

    made = daemon_set("kube-system", make_parser().parse_args(words[2:]))["spec"]

    of_hook = one(items, "DaemonSet", name)["spec"]
    of_hook["template"]["spec"].setdefault("imagePullSecrets", [])
    assert made == of_hook
