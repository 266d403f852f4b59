"""Reads a cluster through kubectl, which knows every kind of kubeconfig and login."""

from __future__ import annotations

import json
import subprocess
from typing import Any

from weave_cli.failure import Unusable
from weave_cli.text import printable

_TIMEOUT_S = 300
_UNKNOWN_KIND = "the server doesn't have a resource type"


class Kubectl:
    """Has the rights of the user."""

    def __init__(self, kubeconfig: str = "", context: str = "") -> None:
        given = {"kubeconfig": kubeconfig, "context": context}
        self._options = [f"--{name}={value}" for name, value in given.items() if value]

    def objects(self, kind: str, namespace: str = "", name: str = "") -> list[dict[str, Any]]:
        """The objects of a kind. None if the cluster does not define it. Raises Unusable."""
        words = ["kubectl", *self._options, "get", kind, "--output=json"]
        words.append(f"--namespace={namespace}" if namespace else "--all-namespaces")
        if name:
            words.append(f"--field-selector=metadata.name={name}")
        try:
            done = subprocess.run(
                words, capture_output=True, encoding="utf-8", check=False, timeout=_TIMEOUT_S
            )
        except OSError as error:
            raise Unusable(f"this command needs kubectl in PATH: {error.strerror}") from error
        except subprocess.TimeoutExpired as error:
            raise Unusable(f"kubectl get {kind}: no answer in {_TIMEOUT_S} s") from error
        if not done.returncode:
            return list(json.loads(done.stdout)["items"])
        if _UNKNOWN_KIND in done.stderr:
            return []
        cause = done.stderr.strip().rpartition("\n")[2]
        raise Unusable(f"kubectl get {kind}: {printable(cause)}")
