"""Tells the workload of a pod from its name and labels. The mesh carries nothing else of it."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import NamedTuple

JOB_NAME = "batch.kubernetes.io/job-name"
_TEMPLATES = "pod-template-hash", "rollouts-pod-template-hash"
_STATEFUL = "statefulset.kubernetes.io/pod-name"
_REVISION = "controller-revision-hash"
# Kubernetes adds these labels. They differ between the pods or the revisions of one workload.
_CHANGING = frozenset(
    {
        *(*_TEMPLATES, _STATEFUL, _REVISION, "pod-template-generation"),
        *("apps.kubernetes.io/pod-index", "batch.kubernetes.io/job-completion-index"),
        *("batch.kubernetes.io/controller-uid", "controller-uid", "job-name"),
        *("topology.kubernetes.io/region", "topology.kubernetes.io/zone"),
    }
)
# What `generateName` appends. It first cuts a longer name, so that the whole has 63 characters.
_RANDOM, _LONGEST = re.compile(r"-[bcdfghjklmnpqrstvwxz2456789]{5}$"), 63
# A CronJob appends the minutes since 1970.
_MINUTES = re.compile(r"-\d{8}$")


class Workload(NamedTuple):
    """`controller` is a kind, such as Deployment. It is Pod for all that are not recognised."""

    namespace: str
    name: str
    controller: str

    def __str__(self) -> str:
        return f"{self.namespace}/{self.name}"


def workload_of(namespace: str, pod: str, labels: Mapping[str, str]) -> Workload:
    """The pods web-5d8f6-x2x9p and web-7c44b-k8s7q belong to the Deployment web."""
    if job := labels.get(JOB_NAME) or labels.get("job-name"):
        if _MINUTES.search(job):
            return Workload(namespace, _MINUTES.sub("", job), "CronJob")
        return Workload(namespace, _RANDOM.sub("", job), "Job")
    if _STATEFUL in labels:
        return Workload(namespace, re.sub(r"-\d+$", "", pod), "StatefulSet")
    stem = pod[:-5].rstrip("-") if len(pod) == _LONGEST else _RANDOM.sub("", pod)
    if template := next(filter(None, map(labels.get, _TEMPLATES)), ""):
        name, _, end = stem.rpartition("-")
        return Workload(
            namespace, name if name and template.startswith(end) else stem, "Deployment"
        )
    # Operators number their pods, and label them with the common part of their names.
    if (common := re.sub(r"-\d+$", "", stem)) in labels.values():
        stem = common
    return Workload(namespace, stem, "DaemonSet" if _REVISION in labels else "Pod")


def stable_labels(workload: Workload, labels: Mapping[str, str]) -> dict[str, str]:
    """Those labels of a pod that the next pod of its workload will also have."""
    return {
        key: value
        for key, value in labels.items()
        if key not in _CHANGING and (key != JOB_NAME or value == workload.name)
    }
