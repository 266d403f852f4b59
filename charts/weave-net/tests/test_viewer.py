"""The viewer, and the role for users without pods/exec."""

from tests.k8s.rendering import render

VALUES = {"web": {"enabled": True, "viewer": True}}


def viewer(values=VALUES):
    rendered = render(values)
    return {each["kind"]: each for each in rendered if each["metadata"]["name"].endswith("-viewer")}


def test_page_alone_brings_no_viewer():
    assert viewer({"web": {"enabled": True}}) == {}


def test_role_only_reads_and_reaches_only_the_viewer():
    objects = viewer()
    *reading, forwarding = objects["ClusterRole"]["rules"]
    replicas = range(objects["StatefulSet"]["spec"]["replicas"])

    assert {verb for rule in reading for verb in rule["verbs"]} == {"get", "list"}
    assert [kind for rule in reading for kind in rule["resources"] if "/" in kind] == []
    assert forwarding["resourceNames"] == [f"weave-net-viewer-{n}" for n in replicas]
    assert not objects.keys() & {"ClusterRoleBinding", "RoleBinding", "Service"}


def test_port_forward_reaches_nothing_of_the_node():
    spec = viewer()["StatefulSet"]["spec"]["template"]["spec"]

    assert not spec.get("hostNetwork")
    assert not spec["automountServiceAccountToken"]
    assert "node.key" not in str(spec)
