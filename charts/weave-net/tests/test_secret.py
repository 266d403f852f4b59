"""templates/secret.yaml."""

from __future__ import annotations

from typing import Any

import pytest

from tests.k8s.rendering import render


def test_rendered_manifests_have_no_secret_and_no_hook():
    first, second = (render({}, "--set=alwaysRenderHooks=false") for _ in range(2))

    assert first == second
    assert [item for item in first if item["kind"] == "Secret"] == []
    assert "helm.sh/hook" not in str(first)
    assert len(secret_jobs(first)) == 1


def test_job_gets_another_name_when_its_pod_changes():
    assert secret_jobs(render()) != secret_jobs(render({"image": {"tag": "next"}}))


def secret_jobs(items):
    names = [item["metadata"]["name"] for item in items if item["kind"] == "Job"]
    return [name for name in names if name.startswith("weave-secret-")]


@pytest.mark.parametrize("secret", [{"enabled": False}, {"existingSecret": "mine"}])
def test_no_secret_is_generated_when_it_is_disabled_or_given(secret: dict[str, Any]) -> None:
    items = render({"mesh": {"secret": secret}})

    assert secret_jobs(items) == []
