"""The uninstall without Helm: templates/uninstall.yaml, and the DaemonSet that its Job wakes."""

import pytest

from tests.k8s.rendering import environment, one, render
from weave_installer.jobs.removal import NO_NODE

NAME = "weave-net-uninstall"
MANIFEST = "--api-versions=weave-net.io/uninstall"


def pod_of(item):
    return item["spec"]["template"]["spec"]


def test_job_is_only_in_its_manifest_and_is_no_agent():
    template = one(render({}, MANIFEST), "CronJob", NAME)["spec"]["jobTemplate"]["spec"]["template"]

    assert template["spec"]["hostNetwork"] is True
    assert template["spec"]["containers"][0]["args"] == ["all", "kube-system", "weave-net"]
    assert "name" not in template["metadata"]["labels"]
    assert [each["kind"] for each in render() if each["metadata"]["name"] == NAME] == ["DaemonSet"]


def test_job_can_create_nothing_and_change_only_our_objects():
    rules = one(render({}, MANIFEST), "Role", NAME)["rules"]

    assert {verb for rule in rules for verb in rule["verbs"]} == {"get", "list", "delete", "patch"}
    assert [rule["verbs"] for rule in rules if "resourceNames" not in rule] == [["list"]]
    assert [rule["resourceNames"] for rule in rules if "patch" in rule["verbs"]] == [[NAME]]


@pytest.mark.parametrize("selector", [{"pool": "a"}, None])
def test_idle_daemon_set_has_the_pods_of_the_hook_with_the_values_of_the_install(selector):
    items = render({"cni": {"confDir": "/etc/other"}, "nodeSelector": selector})
    idle, of_hook = (pod_of(one(items, "DaemonSet", each)) for each in (NAME, "weave-net-cleanup"))

    assert idle["nodeSelector"].pop(NO_NODE) == "true"
    assert idle == of_hook
    assert idle["nodeSelector"] == (pod_of(one(items, "DaemonSet"))["nodeSelector"] or {})
    assert "/etc/other" in str(idle["volumes"])


def test_only_a_shared_redis_gets_a_container_that_deletes_keys():
    def steps(redis):
        items = render({"store": {"type": "redis", "redis": redis}})
        return pod_of(one(items, "DaemonSet", NAME))["initContainers"]

    clean, keys = steps({"url": "redis://db.example.com"})

    assert steps({}) == [clean]
    assert environment(keys)["WEAVE_STORE_URL"] == "redis://db.example.com"


def test_job_does_not_wait_for_a_node_that_does_not_answer():
    """Its taint is `node.kubernetes.io/unreachable`, and a toleration without a key means all."""
    items = render({"tolerations": [{"operator": "Exists"}, {"key": "gpu", "operator": "Exists"}]})
    pods = (
        pod_of(one(items, "Job", "weave-net-cleanup")),
        one(items, "Pod", "weave-net-test")["spec"],
    )

    for pod in pods:
        keys = {toleration.get("key") for toleration in pod["tolerations"]}
        assert keys >= {"gpu", "node.kubernetes.io/not-ready"}
        assert keys.isdisjoint({None, "node.kubernetes.io/unreachable"})
