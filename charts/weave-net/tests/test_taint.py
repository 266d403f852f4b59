"""The key of the taint is a value. tests/k8s/suite/upgrade.py changes it in a cluster."""

import pytest

from tests.k8s.rendering import Refused, environment, one, render
from weave_kubernetes.taints import MARK, NOT_READY

KEY = "readiness.k8s.io/weave-net"


def test_key_reaches_the_agent_the_tolerations_and_the_admission_policy():
    items = render({"kubernetes": {"notReadyTaint": KEY}, "tolerations": []})

    agent = one(items, "DaemonSet")["spec"]["template"]["spec"]
    job = one(items, "Job", "weave-net-cleanup")["spec"]["template"]["spec"]
    (weave,) = (each for each in agent["containers"] if each["name"] == "weave")
    rules = one(items, "ValidatingAdmissionPolicy")["spec"]["validations"]
    adding, removing = (
        each["expression"]
        for each in rules
        if "only the taint" in each["message"] and "spec" not in each["message"]
    )
    assert environment(weave)["WEAVE_KUBE_NOT_READY_TAINT"] == KEY
    assert [each["key"] for each in agent["tolerations"]] == [NOT_READY, KEY]
    assert {NOT_READY, KEY} <= {each["key"] for each in job["tolerations"]}
    assert KEY in adding
    assert KEY in removing
    assert f"'{MARK}'" in removing


@pytest.mark.parametrize("key", ["", "a=b:NoSchedule", "node.kubernetes.io/unschedulable"])
def test_wrong_key_is_refused(key):
    with pytest.raises(Refused, match="notReadyTaint"):
        render({"kubernetes": {"notReadyTaint": key}})
