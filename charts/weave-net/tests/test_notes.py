"""templates/NOTES.txt."""

from __future__ import annotations

from tests.k8s.rendering import notes


def test_notes_give_the_next_commands() -> None:
    said = notes()

    assert "kubectl -n kube-system rollout status daemonset/weave-net" in said
    assert "helm test weave-net -n kube-system" in said
    assert "10.32.0.0/12" in notes({"ipam": {"ranges": ["10.32.0.0/12"]}})
    assert "WARNING" not in said


def test_notes_name_the_limits_of_the_protection() -> None:
    said = notes()
    without_policies = notes({"networkPolicy": {"enabled": False}})

    assert "Packets of pods are NOT encrypted between nodes." in said
    assert "NOT encrypted" not in notes({"encryption": "on"})
    assert "weave encryption status" in notes({"encryption": "on"})
    assert "to nodes that cannot" in notes({"encryption": "permissive"})
    assert "NetworkPolicy is NOT enforced" not in said
    assert "NetworkPolicy is NOT enforced" in without_policies


def test_notes_name_the_trusted_subnets() -> None:
    said = notes({"encryption": "on", "trustedSubnets": ["10.0.1.0/24", "fd00::/64"]})

    assert "NOT encrypted between nodes in 10.0.1.0/24, fd00::/64 (trustedSubnets)." in said


def test_an_open_mesh_is_warned_of() -> None:
    assert "WARNING: mesh.secret.enabled=false" in notes({"mesh": {"secret": {"enabled": False}}})
