"""The programs of the end-to-end tests: from KUBE_BIN_DIR, or built once from `tools/go.mod`.

python -m tests.k8s.binaries helm kubectl ...     builds what is missing, prints where it is
python -m tests.k8s.binaries --missing            prints those that are neither there nor built yet
"""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from tests.k8s.go_programs import GoPrograms, Unavailable

TOOLS = Path(__file__).parent / "tools"
PACKAGES = {
    "helm": "helm.sh/helm/v3/cmd/helm",
    "kubectl": "k8s.io/kubernetes/cmd/kubectl",
    "kubelet": "k8s.io/kubernetes/cmd/kubelet",
    "kube-apiserver": "k8s.io/kubernetes/cmd/kube-apiserver",
    "kube-proxy": "k8s.io/kubernetes/cmd/kube-proxy",
    "kube-controller-manager": "k8s.io/kubernetes/cmd/kube-controller-manager",
    "kube-scheduler": "k8s.io/kubernetes/cmd/kube-scheduler",
}


def find(name: str) -> Path:
    """The program, built if need be. Raises Unavailable, CalledProcessError."""
    return find_all([name])[0]


def find_all(names: Sequence[str]) -> list[Path]:
    """The programs. Builds missing ones. Raises Unavailable and CalledProcessError."""
    return _PROGRAMS.find_all(names)


def link_flags() -> str:
    """Without them Kubernetes says that it is v0.0.0, which charts refuse."""
    version = next(
        line.split()[1]
        for line in (TOOLS / "go.mod").read_text().splitlines()
        if line.startswith("\tk8s.io/kubernetes v")
    )
    major, minor, _ = version.removeprefix("v").split(".")
    facts = {"gitVersion": version, "gitMajor": major, "gitMinor": minor}
    flags = [f"-X k8s.io/component-base/version.{key}={value}" for key, value in facts.items()]
    # What Helm takes a cluster for that it does not see.
    for package in ("chartutil", "lint/rules"):
        flags.append(f"-X helm.sh/helm/v3/pkg/{package}.k8sVersionMajor={major}")
        flags.append(f"-X helm.sh/helm/v3/pkg/{package}.k8sVersionMinor={minor}")
    return " ".join(["-s", "-w", *flags])


_PROGRAMS = GoPrograms(TOOLS, "kubernetes", PACKAGES, link_flags)


def main() -> None:
    """The command line."""
    if sys.argv[1:] == ["--missing"]:
        print(*_PROGRAMS.missing(list(PACKAGES)))
        return
    try:
        for program in find_all(sys.argv[1:] or list(PACKAGES)):
            print(program)
    except (Unavailable, subprocess.CalledProcessError) as failure:
        sys.exit(str(failure))


if __name__ == "__main__":
    main()
