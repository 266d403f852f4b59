"""The control plane of the cluster: etcd, the API server, the controllers and the scheduler."""

from __future__ import annotations

import os
from pathlib import Path

from tests.k8s.binaries import find
from weave_lab import processes

_ETCD = "http://127.0.0.1:23791"


def spawn(log: Path, record: Path, *argv: str) -> None:
    """Starts a program in the background, and saves its ProcessRecord."""
    with log.open("ab") as output:
        number = output.fileno()
        started = processes.spawn(list(argv), dict(os.environ), stdout=number, stderr=number)
    processes.ProcessRecord.of(started).save(record)


def end(record: Path) -> None:
    """Kills a program of `spawn`, but not a later process that has got its id."""
    process = processes.ProcessRecord.load(record)
    if process is not None:
        process.kill()
        process.reap()


class ControlPlane:
    """Programs beside the nodes. `folder` has their certificates, and gets their logs."""

    def __init__(self, folder: Path, host: str, services: str) -> None:
        self._folder = folder
        self._host = host
        self._services = services

    def start_store(self) -> None:
        """Starts etcd."""
        (self._folder / "etcd").mkdir(mode=0o700)
        peer = "http://127.0.0.1:23801"
        spawn(
            self._folder / "etcd.log",
            self._folder / "etcd.process",
            *("etcd", "--data-dir", str(self._folder / "etcd"), "--listen-client-urls", _ETCD),
            *("--advertise-client-urls", _ETCD, "--listen-peer-urls", peer, "--unsafe-no-fsync"),
        )

    def start_controllers(self, pods: str) -> None:
        """Starts the controllers and the scheduler. The API server must answer."""
        common = [f"--kubeconfig={self._folder}/kubeconfig", "--leader-elect=false"]
        spawn(
            self._folder / "controllers.log",
            self._folder / "controllers.process",
            str(find("kube-controller-manager")),
            *common,
            f"--service-account-private-key-file={self._folder}/sa.key",
            f"--root-ca-file={self._folder}/ca.crt",
            "--use-service-account-credentials=true",
            "--allocate-node-cidrs=true",
            f"--cluster-cidr={pods}",
        )
        spawn(
            self._folder / "scheduler.log",
            self._folder / "scheduler.process",
            str(find("kube-scheduler")),
            *common,
        )

    def start_api_server(self) -> None:
        """Starts the API server, or starts it again."""
        spawn(
            self._folder / "api.log",
            self._folder / "api.process",
            str(find("kube-apiserver")),
            f"--etcd-servers={_ETCD}",
            f"--service-cluster-ip-range={self._services}",
            f"--tls-cert-file={self._folder}/api.crt",
            f"--tls-private-key-file={self._folder}/api.key",
            f"--client-ca-file={self._folder}/ca.crt",
            "--bind-address=0.0.0.0",
            f"--advertise-address={self._host}",
            f"--token-auth-file={self._folder}/tokens.csv",
            "--authorization-mode=Node,RBAC",
            "--service-account-issuer=https://kubernetes.default.svc",
            f"--service-account-key-file={self._folder}/sa.pub",
            f"--service-account-signing-key-file={self._folder}/sa.key",
            "--kubelet-preferred-address-types=InternalIP",
        )
