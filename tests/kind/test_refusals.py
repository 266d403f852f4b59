"""scripts/kind says in one sentence what is missing, before any work. The programs are fakes."""

import shutil
import subprocess

import pytest

from scripts.former_releases import ROOT

# They answer only questions. Any other call is work.
FAKE = """#!/bin/sh
case "${0##*/} $*" in
"docker --version") echo "${CLIENT-Docker version 28.2.2}" ;;
"docker ps --quiet") [ -z "$ERROR" ] || { echo "$ERROR" >&2; exit 1; } ;;
"docker ps --all"*) echo "$NODES" ;;
"docker container inspect"*) echo "/var;/lib/modules;$MOUNT" ;;
"docker version"*) echo "${DOCKER-20.10.24+dfsg1}" ;;
"docker info"*) echo "${ENGINE-cgroup2 [name=seccomp]}" ;;
"kind version") echo "kind ${KIND-v0.33.0} go1.26.8 darwin/arm64" ;;
"kubectl version --client") echo "Client Version: ${KUBECTL-v1.34.3}" ;;
"helm version --short") echo "${HELM-v4.0.0+g99cd196}" ;;
*) echo "work: ${0##*/} $*" $KUBECONFIG $HELM_KUBECONTEXT $HELM_KUBEAPISERVER; exit 3 ;;
esac
"""


@pytest.fixture
def run(tmp_path):
    programs, scripts = tmp_path / "bin", tmp_path / "a clone/scripts"
    programs.mkdir()
    scripts.mkdir(parents=True)
    for name in ("bash", "cksum", "cut", "dirname", "grep", "rm", "sed", "wc"):
        (programs / name).symlink_to(shutil.which(name))
    fakes = [programs / name for name in ("docker", "kind", "kubectl", "helm")]
    for path in (*fakes, scripts / "check-kernel"):
        path.write_text(FAKE)
        path.chmod(0o755)
    script = shutil.copy(ROOT / "scripts/kind", scripts)

    def run_script(*words, without=(), **variables):
        for name in without:
            (programs / name).unlink()
        env = {"PATH": str(programs), **variables}
        done = subprocess.run(
            [script, *words], env=env, capture_output=True, text=True, check=False
        )
        [line] = (done.stdout + done.stderr).splitlines()
        return done.returncode, line

    return run_script


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        ({"without": ["kind", "helm"]}, "missing in your PATH: kind, helm."),
        ({"ERROR": "permission denied while trying to connect"}, "join the group docker"),
        ({"ERROR": "Cannot connect\nmore"}, "Start Docker, which does not answer: Cannot connect"),
        ({"CLIENT": "podman version 5.8.0"}, "runs podman"),
        ({"DOCKER": "18.09.1"}, "docker 20.10 or later: yours reports 18.09.1"),
        ({"KIND": "v0.9.0"}, "kind 0.22 or later"),
        ({"KUBECTL": "v1.20.2"}, "kubectl 1.28 or later"),
        ({"HELM": "v3.9.4"}, "helm 3.14 or later"),
        ({"HELM": ""}, "yours reports no version"),
        ({"ENGINE": "cgroup2 [name=rootless]"}, "yours is rootless"),
        ({"ENGINE": "cgroup1 []"}, "Set KIND_IMAGE="),
        ({"KIND_NAME": "../.."}, "KIND_NAME=../..: use"),
        ({"KIND_NAME": "a" * 50}, "at most 49"),
        ({"KIND_WAIT": "5m"}, "KIND_WAIT=5m: give a number"),
    ],
)
def test_refusal_names_what_is_missing(run, given, expected):
    status, line = run(**given)

    assert status == 1
    assert expected in line


@pytest.mark.parametrize("words", [(), ("down",)])
@pytest.mark.parametrize("mount", ["", "/kind/weave-net-clone-1;"])
def test_foreign_cluster_of_the_same_name_is_left_alone(run, words, mount):
    status, line = run(*words, NODES="weave-net-control-plane", MOUNT=mount)

    assert status == 1
    assert "has not created the kind cluster weave-net" in line


def test_work_begins_with_the_kernel_and_without_the_cluster_of_the_user(run):
    done = run(KUBECONFIG="/other", HELM_KUBECONTEXT="other", HELM_KUBEAPISERVER="other")

    assert done == (3, "work: check-kernel docker build/kind/weave-net/kubeconfig")


def test_removal_succeeds_without_a_cluster(run):
    assert run("down", without=["helm", "kubectl"]) == (0, "There is no kind cluster weave-net.")
