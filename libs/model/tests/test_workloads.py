"""The pods of one workload get one name, whatever Kubernetes appends."""

import pytest

from weave_model.workloads import JOB_NAME, stable_labels, workload_of

LONG = "a" * 52


@pytest.mark.parametrize(
    ("pod", "labels", "name", "controller"),
    [
        ("web-5d8f6b7c9-x2x9p", {"pod-template-hash": "5d8f6b7c9"}, "web", "Deployment"),
        (f"{LONG}-5d8f6x2x9p", {"pod-template-hash": "5d8f6b7c9"}, LONG, "Deployment"),
        ("db-12", {"statefulset.kubernetes.io/pod-name": "db-12"}, "db", "StatefulSet"),
        ("agent-x2x9p", {"controller-revision-hash": "7c44b"}, "agent", "DaemonSet"),
        ("report-29980001-x2x9p", {JOB_NAME: "report-29980001"}, "report", "CronJob"),
        ("migrate-x2x9p", {JOB_NAME: "migrate"}, "migrate", "Job"),
        ("hook-k8s7q-x2x9p", {JOB_NAME: "hook-k8s7q"}, "hook", "Job"),
        ("a-2", {}, "a-2", "Pod"),
        ("my-shell", {}, "my-shell", "Pod"),
    ],
)
def test_workload_of_a_pod(pod, labels, name, controller):
    found = workload_of("shop", pod, labels)

    assert found == ("shop", name, controller)
    kept = labels if name == "migrate" else {}
    assert stable_labels(found, labels | {"app": "a"}) == kept | {"app": "a"}
