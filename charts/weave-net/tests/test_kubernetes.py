"""templates/_kubernetes.tpl. tests/k8s/suite/old_kubernetes.py runs such clusters."""

import pytest

from tests.k8s.rendering import Refused, notes, one, render
from weave_cli.migration.nodes import OLDEST_KUBERNETES


def test_older_cluster_gets_no_admission_policy_and_new_tokens_with_it():
    older, newer = (render({}, f"--kube-version={each}") for each in ("v1.29.4+rke", "v1.30.0-eks"))

    counts = [sum("Admission" in item["kind"] for item in items) for items in (older, newer)]
    pods = [one(items, "DaemonSet")["spec"]["template"] for items in (older, newer)]

    assert counts == [0, 2]
    assert pods[0] != pods[1]


def test_notes_say_when_the_account_is_not_limited():
    words = "NOT limited to their own Node"

    assert words in notes({"encryption": "on"}, "--kube-version=1.29.4")
    assert words in notes({"kubernetes": {"admissionPolicy": False}})
    assert words not in notes()


def test_chart_and_check_allow_the_same_versions():
    major, minor = OLDEST_KUBERNETES

    assert render({}, f"--kube-version={major}.{minor}.0")
    with pytest.raises(Refused, match="requires kubeVersion"):
        render({}, f"--kube-version={major}.{minor - 1}.9")
