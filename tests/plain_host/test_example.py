"""The Compose application of docs/containers.md, as written, through an upgrade and power cuts.

systemd starts Docker 20.10 on host1 and Docker 28 on host2, with Debian's units. No image can be
pulled, so the two images of the example are made of this machine's Python and Redis.
"""

import json
import re
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from scripts.former_releases import LAST_RELEASE
from scripts.release.versions import ROOT
from tests.plain_host.hosts import hosts
from tests.waiting import wait_until
from weave_lab import engines

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(2400)]

IMAGE = """
cd /; files() {{ realpath {0} /etc/ld.so.cache; ldd {0} | grep -o '/[^ ]*'; }}
tar ch --exclude __pycache__ --exclude 'config-3*' $(files) {0} {1} | docker import - {2}
"""
IMAGES = [
    ("/usr/bin/python3", "/usr/lib/python3.11", "python:3.15-slim"),
    ("/usr/bin/redis-server", "", "redis:7"),
]
CONNECT = "import socket, sys; socket.create_connection((sys.argv[1], int(sys.argv[2])), 2)"


def run(*argv, cwd=ROOT):
    subprocess.run([shutil.which("timeout"), "600", *argv], cwd=cwd, check=True)


def wheel_of(commit, folder):
    run("git", "clone", "-q", "--no-checkout", ROOT, folder)
    run("git", "checkout", "-q", commit, cwd=folder)
    run(sys.executable, "-m", "hatchling", "build", "-t", "wheel", cwd=folder)
    (path,) = folder.glob("dist/*.whl")
    return path


def install(venv, wheel, python=sys.executable):
    run(python, "-m", "venv", "--clear", venv)
    run(venv / "bin/pip", "install", "-q", wheel)


def type_block(number, one, two):
    """Runs a block of the walk-through, except its last line. Returns that."""
    text = (ROOT / "docs/containers.md").read_text().partition("## A Compose application")[2]
    block = re.findall(r"```sh\n(.*?)```", text, re.DOTALL)[number]
    *lines, (last, _) = re.findall(r"(.*?) +# on (\w+)", block)
    for line, where in lines:
        chosen = {"both": (one, two), "host1": (one,), "host2": (two,)}[where]
        on_each(chosen, lambda host, line=line: host.sh(f"cd {ROOT}/examples/two-hosts; {line}"))
    return last


def on_each(chosen, work):
    with ThreadPoolExecutor() as pool:
        list(pool.map(work, chosen))


def answer(host, curl, replicas=None):
    """Waits for an answer of api, with these replicas."""

    def ask():
        seen.update(json.loads(host.run(curl).stdout or "{}"))
        return "visits" in seen and replicas in (None, seen["replicas"])

    seen = {}
    wait_until(ask, 240, state=lambda: f"{seen}\n{host.sh('docker ps -a')}\n{host.log()[-3000:]}")
    return seen


def replicas_of(host, project):
    return sorted(host.sh(f"docker ps -aq -f name=^{project}-api").split())


def addresses_of(host, project):
    each = "{{range .NetworkSettings.Networks}}{{.IPAddress}} {{end}}"
    return host.sh(f"docker inspect -f '{each}' $(docker ps -q -f name=^{project}-)").split()


def reaches(host, container, target, port=8000):
    done = host.run(f"docker exec {container} python3 -c '{CONNECT}' {target} {port}")
    assert not done.returncode or "socket" in done.stderr, done.stderr
    return not done.returncode


@pytest.fixture
def pair(tmp_path):
    """Two hosts with the last release. `host.upgrade` is the command that installs this commit."""
    old, new = (wheel_of(each, tmp_path / each) for each in (LAST_RELEASE, "HEAD"))
    with hosts("t-example") as (one, two):

        def prepare(host):
            venv = tmp_path / host.node.name
            install(venv, old, "/usr/bin/python3")
            host.use(venv)
            host.upgrade = lambda: install(venv, new)
            engines.Docker(host.node, "bookworm" if host is one else "forky").enable()
            engines.install_compose(host.node)
            host.sh(f"printf '{one.address} host1\\n{two.address} host2\\n' >/run/hosts")
            host.sh("mount --bind /run/hosts /etc/hosts")
            host.sh('echo "$SECRET" >/etc/weave-secret')
            host.boot()
            for image in IMAGES:
                host.sh(IMAGE.format(*image))

        on_each((one, two), prepare)
        yield one, two
    shutil.rmtree(tmp_path)


def test_application_survives_an_upgrade_and_power_cuts_beside_a_copy(pair):
    one, two = pair
    curl = type_block(0, one, two)
    visits = answer(one, curl)["visits"]
    shop = replicas_of(two, "shop")
    assert len(shop) == 2
    started = [host.sh("docker inspect -f '{{.State.StartedAt}}' $(docker ps -q)") for host in pair]

    # host2 gets no `weave launch`, so it boots the new programs with the old unit.
    on_each(pair, lambda host: host.upgrade())
    one.sh("weave launch")
    assert answer(one, curl)["visits"] > visits
    assert started == [
        host.sh("docker inspect -f '{{.State.StartedAt}}' $(docker ps -q)") for host in pair
    ]
    on_each(pair, lambda host: host.cut_power())
    on_each(pair, lambda host: host.boot())
    assert answer(one, curl, shop)["visits"] > visits + 1
    two.sh("weave launch")

    curl_copy = type_block(1, one, two)
    assert_copy_is_separate(one, two, curl, curl_copy)

    # Now host1 gets its address late, and its peer comes later still.
    on_each(pair, lambda host: host.cut_power())
    with one.without_addresses():
        one.boot()
        one.until("systemctl is-active docker")
    one.until("docker top shop-web-1")
    two.boot()
    assert_copy_is_separate(one, two, curl, curl_copy)

    two.sh("docker stop staging-api-1 staging-api-2")
    before = answer(one, curl)["visits"]
    assert all("error" in json.loads(one.sh(curl_copy)) for _ in range(5))
    assert answer(one, curl)["visits"] == before + 1
    assert "Traceback" not in one.log() + two.log()


def assert_copy_is_separate(one, two, curl, curl_copy):
    shop, staging = replicas_of(two, "shop"), replicas_of(two, "staging")
    answer(one, curl_copy, staging)
    before = answer(one, curl, shop)["visits"]

    answers = [json.loads(one.sh(curl_copy)) for _ in range(10)]

    assert {each["api"] for each in answers} <= set(staging)
    assert {name for each in answers for name in each["replicas"]} == set(staging)
    assert answer(one, curl)["visits"] == before + 1
    assert reaches(one, "staging-web-1", "staging-api-1")
    assert not reaches(one, "shop-web-1", "db", 6379)
    for target in (
        "shop-api-1",
        "shop-web-1",
        *addresses_of(one, "shop"),
        *addresses_of(two, "shop"),
    ):
        assert not reaches(one, "staging-web-1", target), target
        assert not reaches(two, "staging-api-1", target), target
