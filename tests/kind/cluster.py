"""`make kind` with real kind and Docker, as a user who has neither root, Python nor Go.

The tests share one machine and one cluster, and run in this order. `make test-kind` runs them.
"""

import re
import shlex
import shutil
from pathlib import Path

import pytest

from tests.k8s.binaries import find_all
from tests.kind import node_image
from tests.visitor.machine import BASES, CLONE, USER, machine
from tests.waiting import wait_until

pytestmark = [pytest.mark.lab, pytest.mark.timeout(2400)]

NODE_IMAGE = "localhost/node:assembled"
OTHER_KUBECONFIG = """apiVersion: v1
kind: Config
current-context: work
contexts: [{name: work, context: {cluster: work}}]
clusters: [{name: work, cluster: {server: "https://127.0.0.1:1"}}]
"""
VARIABLES = BASES | {"KIND_IMAGE": NODE_IMAGE, "HELM_KUBECONTEXT": "work"}
NODES = "docker ps -aq --filter label=io.x-k8s.kind.cluster"
HELM = "helm -n kube-system"


def sysctls():
    """The settings of this machine, without those of single interfaces."""
    patterns = "fs/**/*", "kernel/**/*", "vm/*", "net/*/*"
    paths = (path for pattern in patterns for path in Path("/proc/sys").glob(pattern))
    return {path: path.read_text() for path in paths if path.stat().st_mode == 0o100644}


def equip(made):
    for program in (node_image.kind(), *find_all(["kubectl", "helm"])):
        shutil.copy(program, made.root / "usr/local/bin")
    changes = shlex.join(f"--change={each}" for each in node_image.SETTINGS)
    with node_image.archive().open("rb") as archive:
        made.sh(f"docker import {changes} - {NODE_IMAGE}", USER, stdin=archive)
    made.sh('mkdir -p ~/.kube; printf %s "$TEXT" >~/.kube/config', USER, TEXT=OTHER_KUBECONFIG)


def make_kind(laptop):
    """Returns the commands that it prints at the end."""
    text = laptop.sh("make kind", USER, **VARIABLES)
    print(text)
    assert {"pairs", "dns", "policy"} <= set(re.findall(r"(?m)^ok +(\w+)", text))
    return re.findall(r"(?m)^    (\S.*)", text.rpartition("\n== ")[2])


@pytest.fixture(scope="module")
def laptop():
    before = sysctls()
    with machine("trixie", "debian") as made:
        made.start_docker()
        equip(made)
        assert not made.run("command -v python3 go", USER).stdout
        yield made
    assert sysctls() == before


@pytest.fixture(scope="module")
def printed(laptop):
    """The first try is killed while kind creates the nodes."""
    laptop.sh(
        f'set -m; make kind & until [ -n "$({NODES} --filter status=running)" ]; '
        "do kill -0 $!; sleep 1; done; kill -KILL -- -$!",
        USER,
        **VARIABLES,
    )
    return make_kind(laptop)


@pytest.fixture
def paste(laptop, printed):
    """Runs a line in a terminal that has got the printed `export`."""

    def run(line, status=0):
        done = laptop.run(f"cd; {printed[0]}; {line}", USER, timeout_s=120)
        print(f"$ {line}\n{done.stdout}")
        assert done.returncode == status
        return done.stdout

    return run


def assert_three_things_work(paste, printed):
    _, allowed, blocked, why, _ = printed
    client, server = re.search(r"from (\S+)\ndb on (\S+) greets", paste(allowed)).groups()
    assert client != server
    assert "No answer: timed out" in paste(blocked, status=1)
    assert "shop/db-only-from-web" in paste(why, status=1)


def test_pods_talk_across_nodes_and_the_policy_blocks(paste, printed):
    assert paste("kubectl get nodes").count(" Ready ") == 3
    assert_three_things_work(paste, printed)


def test_plugin_reads_and_writes_files_of_the_user(paste):
    dry_run = "kubectl weave policy dry-run --delete examples/kind/shop.yaml"

    assert "would be allowed" in paste(f"cd {CLONE}; {dry_run}", status=1)
    paste("kubectl weave report -o report.tar.gz; test -O report.tar.gz")


def test_plugin_serves_the_page_on_the_machine_until_ctrl_c(paste):
    group = paste("set -m; touch log; kubectl weave web --port 8000 >log 2>&1 & echo $!")
    wait_until(lambda: "The page" in paste("cat log"), 60)
    path = re.search(r":8000(/\S+)", paste("cat log"))[1]
    request = rf"GET {path} HTTP/1.1\r\nHost: 127.0.0.1:8000\r\n\r\n"

    assert " 200 " in paste(f"exec 3<>/dev/tcp/127.0.0.1/8000; printf '{request}' >&3; head -1 <&3")
    paste(f"kill -INT -- -{group}")
    wait_until(lambda: len(paste("docker ps -q").split()) == 3, 60)


def test_plugin_refuses_another_kubeconfig(paste):
    assert "reaches only" in paste("unset KUBECONFIG; kubectl weave check", status=2)


def test_another_node_image_is_refused(paste):
    assert "`make kind-down` first" in paste(f"make -C {CLONE} kind KIND_IMAGE=other", status=2)


def test_second_run_starts_stopped_nodes_and_brings_changed_sources(laptop, paste):
    nodes = paste(NODES)
    upgrade = f"{HELM} upgrade weave-net {CLONE}/build/images/*.tgz --set encryption=on"
    paste(upgrade)
    # Helm is killed while it waits, and leaves its operation pending.
    pending = f"{HELM} list --pending | grep -q weave-net"
    paste(f"{upgrade} --wait & until {pending}; do kill -0 $!; done; kill -KILL $!")
    laptop.sh(
        f"docker kill $({NODES}); rm -r build; echo >>cli/src/weave_cli/console/terminal.py", USER
    )

    printed = make_kind(laptop)

    images = paste("kubectl get daemonsets,deployments -A -o 'jsonpath={..image}'")
    assert set(re.findall(r"weave-net:(\S+)", images)) == {
        laptop.sh("scripts/build-version", USER).strip()
    }
    assert paste(NODES) == nodes
    assert "encryption" in paste(f"{HELM} get values weave-net")
    assert_three_things_work(paste, printed)


def test_removal_leaves_other_clusters_and_the_kubeconfig(laptop, paste, printed):
    paste("kubectl weave flows --follow >/dev/null 2>&1 &")
    wait_until(lambda: len(paste("docker ps -q").split()) == 4, 60)
    other = laptop.sh(
        f"docker create --label io.x-k8s.kind.cluster=other {BASES['BASE']} true", USER
    )

    refused = laptop.run("make kind-down KIND_NAME=other", USER)
    laptop.sh(printed[-1], USER)

    assert "leaves it alone" in refused.stdout
    assert laptop.sh("docker ps -aq --no-trunc; docker volume ls -q; ls build/kind", USER) == other
    assert laptop.sh("cat ~/.kube/config", USER) == OTHER_KUBECONFIG
