"""A failed uninstall leaves no account with rights: real Helm, API server and controllers.

There is no node. The test runs the commands of the Jobs, and reports their ends as a kubelet does.
It downloads Helm, so it runs outside the enclosure. It needs root.
"""

import json
import os
import re
import signal
import subprocess
import sys
from contextlib import ExitStack, contextmanager

import pytest

from tests.k8s import lone_api_server
from tests.k8s.binaries import find
from tests.k8s.rendering import CHART
from tests.waiting import wait_until

pytestmark = pytest.mark.timeout(300)

SYSTEM = "--namespace=kube-system"
RIGHTS = "serviceaccounts,roles,rolebindings,clusterroles,clusterrolebindings"
CLEANUP = "weave-net-cleanup"
ACCOUNT = "/run/secrets/kubernetes.io/serviceaccount"
CONTROLLERS = "job,ttl-after-finished,garbagecollector"


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    folder = tmp_path_factory.mktemp("api")
    with lone_api_server.running(folder, options=["--authorization-mode=RBAC"]) as server:
        argv = [find("kube-controller-manager"), f"--kubeconfig={folder}/kubeconfig"]
        argv += ["--leader-elect=false", "--secure-port=0", f"--controllers={CONTROLLERS}"]
        with started(argv, stderr=subprocess.DEVNULL):
            yield server


# Before 3.19, Helm deletes only the hook that has failed. 4.0 waits on for a Job that has failed.
@pytest.fixture(scope="module", params=["3.14", "3.18", "4.0", "4.2"])
def helm(request, tmp_path_factory):
    folder = tmp_path_factory.mktemp("helm") / "conda"
    options = "--yes", "--quiet", "--channel=conda-forge", "--override-channels"
    package = f"kubernetes-helm={request.param}"
    subprocess.run(["micromamba", "create", f"--prefix={folder}", *options, package], check=True)
    return folder / "bin/helm"


@pytest.fixture
def release(server, helm):
    with ExitStack() as stack:
        yield Release(server, helm, stack)
    server.kubectl("delete", "jobs,daemonsets,secrets", "--all", SYSTEM)
    server.kubectl("delete", "pods", "--all", "--force", SYSTEM)
    server.kubectl("delete", RIGHTS, "--selector=name=weave-net", SYSTEM)


@contextmanager
def started(argv, **options):
    with subprocess.Popen(argv, text=True, **options) as process:
        try:
            yield process
        finally:
            process.kill()


class Release:
    def __init__(self, server, helm, stack):
        self._server, self._stack = server, stack
        self._helm = [helm, f"--kubeconfig={server.folder}/kubeconfig", SYSTEM]
        self.install()

    def install(self):
        subprocess.run([*self._helm, "install", "weave-net", CHART], check=True)

    def uninstall(self, *options):
        return self._stack.enter_context(started([*self._helm, "uninstall", "weave-net", *options]))

    def kubectl(self, *words):
        return self._server.kubectl(*words, SYSTEM).stdout

    def left(self):
        names = self.kubectl("get", RIGHTS, "--output=name").split()
        return {each.partition(".")[0] for each in names if each.endswith(CLEANUP)}

    def wait_until_left(self, *kinds):
        wait_until(lambda: self.left() == {*kinds}, 30, state=self.left)

    def pod_of(self, job):
        def pods():
            selectors = f"--selector=job-name={job}", "--field-selector=status.phase=Pending"
            found = json.loads(self.kubectl("get", "pods", *selectors, "--output=json"))["items"]
            return [each for each in found if "deletionTimestamp" not in each["metadata"]]

        wait_until(pods, 30)
        return pods()[0]

    def start(self, pod):
        """Starts the command of the pod, with the token of its account."""
        spec, metadata = pod["spec"], pod["metadata"]
        (container,) = spec["containers"]
        env = os.environ | {"WEAVE_KUBE_API_SERVER": self._server.url.removeprefix("https://")}
        env["TOKEN"] = self._token_on_node(metadata["name"], spec["serviceAccountName"])
        for each in container["env"]:
            label = re.search(r"labels\['(.*)'\]", str(each.get("valueFrom")).replace("\\", ""))
            env[each["name"]] = metadata["labels"][label[1]] if label else each["value"]
        script = f"""mount -t tmpfs none /run; mkdir -p {ACCOUNT}; echo $TOKEN >{ACCOUNT}/token
            cp {self._server.folder}/ca.crt {ACCOUNT}; exec {sys.executable} "$@" """
        words = *container["command"], *container["args"]
        argv = ["unshare", "--mount", "sh", "-ec", script, *words]
        return self._stack.enter_context(started(argv, env=env))

    def _token_on_node(self, pod, account):
        """The admission policy of the chart refuses other tokens."""
        path = self._server.folder / "binding.json"
        path.write_text(json.dumps({"metadata": {"name": pod}, "target": {"name": "n1"}}))
        binding = f"/api/v1/namespaces/kube-system/pods/{pod}/binding"
        self.kubectl("create", f"--raw={binding}", f"--filename={path}")
        bound = "--bound-object-kind=Pod", f"--bound-object-name={pod}"
        return self.kubectl("create", "token", account, *bound)

    def end(self, pod, status):
        patch = json.dumps({"status": {"phase": "Failed" if status else "Succeeded"}})
        self.kubectl("patch", "pod", pod["metadata"]["name"], "--subresource=status", "-p", patch)

    def run(self, *jobs):
        for job in jobs:
            pod = self.pod_of(job)
            self.end(pod, self.start(pod).wait(60))

    def hasten(self, job, field):
        self.kubectl("patch", "job", job, "--patch", json.dumps({"spec": {field: 1}}))

    def report_cleaners(self, count):
        """As the controller of DaemonSets. No pod of a cleaner ever starts."""
        patch = json.dumps({"status": {"observedGeneration": 1, "desiredNumberScheduled": count}})
        self.kubectl("patch", "daemonset", CLEANUP, "--subresource=status", "--patch", patch)

    def reach_cleanup(self, *options):
        helm = self.uninstall(*options)
        self.run(f"{CLEANUP}-expiry")
        return helm, self.pod_of(CLEANUP)

    def assert_uninstall_works(self):
        helm, pod = self.reach_cleanup()
        self.report_cleaners(0)
        self.end(pod, self.start(pod).wait(60))
        assert helm.wait(60) == 0
        assert not self.left()


def test_job_that_never_starts_leaves_nothing(release):
    assert release.uninstall("--timeout=3s").wait(60)

    assert not release.left()


def test_cleanup_that_never_starts_leaves_nothing(release):
    helm = release.uninstall("--timeout=15s")
    release.pod_of(f"{CLEANUP}-expiry")
    release.hasten(f"{CLEANUP}-expiry", "activeDeadlineSeconds")

    assert helm.wait(60)
    assert not release.left()


def test_cleanup_that_fails_gives_up_its_rights(release):
    helm, pod = release.reach_cleanup()
    release.kubectl("delete", "daemonset", CLEANUP)

    assert release.start(pod).wait(60) == 1

    release.wait_until_left()
    assert helm.poll() is None


def test_cleanup_that_is_terminated_gives_up_its_rights(release):
    _, pod = release.reach_cleanup()
    release.report_cleaners(1)
    process = release.start(pod)
    wait_until(lambda: catches(process.pid, signal.SIGTERM), 30)

    process.terminate()

    assert process.wait(30) == 1
    release.wait_until_left()


def test_account_of_a_killed_cleanup_expires_and_the_next_uninstall_works(release):
    helm, pod = release.reach_cleanup()
    helm.kill()
    release.end(pod, 137)

    release.hasten(f"{CLEANUP}-expiry", "ttlSecondsAfterFinished")

    # A Job cannot own these. They name an account that is gone.
    release.wait_until_left("clusterrole", "clusterrolebinding")
    release.assert_uninstall_works()


def catches(pid, number):
    with open(f"/proc/{pid}/status") as file:  # noqa: PTH123
        return int(re.search(r"SigCgt:\s*(\w+)", file.read())[1], 16) >> number - 1 & 1
