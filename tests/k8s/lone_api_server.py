"""A real API server, by default on loopback, without nodes and controllers."""

import json
import os
import secrets
import subprocess
from contextlib import ExitStack, contextmanager

from tests.k8s import certificates
from tests.k8s.binaries import find
from tests.ports import reserved_port
from tests.waiting import wait_until


class LoneApiServer:
    def __init__(self, folder, host, port, store):
        self.store = store
        self.folder, self.url = folder, f"https://{host}:{port}"
        self.token = secrets.token_hex(16)
        certificates.write(folder, [host])
        (folder / "tokens.csv").write_text(f"{self.token},admin,1,system:masters\n")
        cluster = {"server": self.url, "certificate-authority": "ca.crt"}
        config = {
            "clusters": [{"name": "lone", "cluster": cluster}],
            "users": [{"name": "lone", "user": {"token": self.token}}],
            "contexts": [{"name": "lone", "context": {"cluster": "lone", "user": "lone"}}],
            "current-context": "lone",
        }
        (folder / "kubeconfig").write_text(json.dumps(config))

    def kubectl(self, *words, check=True):
        options = f"--kubeconfig={self.folder}/kubeconfig", f"--cache-dir={self.folder}/cache"
        argv = [find("kubectl"), *options, *words]
        return subprocess.run(argv, capture_output=True, text=True, check=check, timeout=120)


@contextmanager
def running(folder, host="127.0.0.1", options=()):
    with ExitStack() as stack:
        ports = [stack.enter_context(reserved_port()) for _ in range(4)]
        yield stack.enter_context(_running_on(ports, folder, host, options))


@contextmanager
def _running_on(ports, folder, host, options):
    port, *others = ports
    store, peer, nowhere = (f"http://127.0.0.1:{each}" for each in others)
    server = LoneApiServer(folder, host, port, store)
    etcd = [
        *("etcd", "--data-dir=etcd", "--unsafe-no-fsync", f"--listen-peer-urls={peer}"),
        *(f"--listen-client-urls={store}", f"--advertise-client-urls={store}"),
    ]
    api = [
        *(find("kube-apiserver"), f"--etcd-servers={store}", f"--secure-port={port}"),
        *(f"--bind-address={host}", f"--advertise-address={host}"),
        *("--endpoint-reconciler-type=none", "--service-cluster-ip-range=10.96.0.0/16"),
        *("--tls-cert-file=api.crt", "--tls-private-key-file=api.key"),
        *("--token-auth-file=tokens.csv", "--service-account-issuer=lone"),
        *("--service-account-key-file=sa.pub", "--service-account-signing-key-file=sa.key"),
        *options,
    ]
    # The call to a webhook must not leave the machine.
    environment = os.environ | {"HTTPS_PROXY": nowhere, "NO_PROXY": host}
    with ExitStack() as stack, (folder / "log").open("wb") as log:
        for argv in (etcd, api):
            process = subprocess.Popen(argv, cwd=folder, env=environment, stdout=log, stderr=log)
            stack.callback(stack.enter_context(process).kill)
        wait_until(
            lambda: not server.kubectl("get", "--raw=/readyz", check=False).returncode,
            limit_s=120,
            state=lambda: (folder / "log").read_text()[-2000:],
        )
        yield server
