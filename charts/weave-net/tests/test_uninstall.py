"""templates/uninstall.yaml."""

from __future__ import annotations

from tests.k8s.rendering import one, render

NAME = "weave-net-uninstall"


def test_uninstall_runs_before_the_release_is_deleted() -> None:
    job = one(render(), "Job", NAME)

    assert job["metadata"]["annotations"]["helm.sh/hook"] == "pre-delete"
    pod = job["spec"]["template"]["spec"]
    assert pod["hostNetwork"] is True
    assert pod["containers"][0]["args"] == ["kube-system", "weave-net", "name=weave-net"]


def test_pod_of_the_job_is_not_selected_as_an_agent() -> None:
    labels = one(render(), "Job", NAME)["spec"]["template"]["metadata"]["labels"]

    assert labels.get("name") != "weave-net"


def test_account_of_the_job_is_created_before_it_and_deleted_with_it() -> None:
    items = render()
    kinds = ("ServiceAccount", "Role", "RoleBinding", "Job")
    annotations = [one(items, kind, NAME)["metadata"]["annotations"] for kind in kinds]

    weights = [int(item["helm.sh/hook-weight"]) for item in annotations]
    assert weights == sorted(weights)
    assert weights[-2] < weights[-1]
    assert {item["helm.sh/hook-delete-policy"] for item in annotations[:-1]} == {
        "before-hook-creation,hook-succeeded,hook-failed"
    }


def test_log_of_the_job_stays_for_an_hour() -> None:
    job = one(render(), "Job", NAME)

    assert job["metadata"]["annotations"]["helm.sh/hook-delete-policy"] == "before-hook-creation"
    assert job["spec"]["ttlSecondsAfterFinished"] == 3600


def test_job_has_only_the_necessary_verbs() -> None:
    verbs = {
        (rule["resources"][0], *rule.get("resourceNames", [])): rule["verbs"]
        for rule in one(render(), "Role", NAME)["rules"]
    }

    assert verbs == {
        ("configmaps", "weave-net"): ["get", "update", "patch", "delete"],
        ("configmaps",): ["create", "list"],
        ("daemonsets/status", "weave-net"): ["patch"],
        ("statefulsets", "weave-net-viewer"): ["delete"],
        ("daemonsets", "weave-net-test"): ["delete"],
        ("pods", "weave-net-test"): ["delete"],
        ("pods",): ["list"],
        ("jobs", NAME): ["get"],
    }


def test_job_does_not_wait_for_a_node_that_does_not_answer() -> None:
    """Its taint is `node.kubernetes.io/unreachable`, and a toleration without a key means all."""
    items = render({"tolerations": [{"operator": "Exists"}, {"key": "gpu", "operator": "Exists"}]})
    pods = (
        one(items, "Job", NAME)["spec"]["template"]["spec"],
        one(items, "Pod", "weave-net-test")["spec"],
    )

    for pod in pods:
        keys = {toleration.get("key") for toleration in pod["tolerations"]}
        assert keys >= {"gpu", "node.kubernetes.io/not-ready"}
        assert keys.isdisjoint({None, "node.kubernetes.io/unreachable"})
