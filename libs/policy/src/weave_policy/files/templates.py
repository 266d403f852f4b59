"""Reads the pods that the workloads of a file would start."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from weave_model.workloads import JOB_NAME
from weave_policy.facts import NamedPort, Pod, PodKey, Protocol
from weave_policy.policy import MALFORMED


def planned_pod(raw: Mapping[str, Any], namespace: str) -> Pod | None:
    """A pod without addresses. None: the object starts none with its own network."""
    with suppress(*MALFORMED):
        template, kind, metadata = raw, raw["kind"], raw["metadata"]
        for field in ("jobTemplate", "template"):
            template = template["spec"].get(field) or template
        if template["spec"].get("hostNetwork"):
            return None
        ports = tuple(
            NamedPort(port["name"], Protocol(port.get("protocol") or "TCP"), port["containerPort"])
            for container in template["spec"]["containers"]
            for port in container.get("ports") or ()
            if isinstance(port.get("name"), str) and isinstance(port["containerPort"], int)
        )
        listed = (template.get("metadata") or {}).get("labels") or {}
        labels = {key: str(value) for key, value in listed.items()}
        labels |= {JOB_NAME: str(metadata["name"])} if kind.endswith("Job") else {}
        name = f"{metadata['name']} (planned {kind})"
        return Pod(PodKey(str(metadata.get("namespace") or namespace), name), labels, ports=ports)
    return None
