"""Installs outside the checkout. test_readme.py has `pip install .`."""

import functools
import http.server
import os
import shutil
import subprocess
import sys
import threading

import pytest

from scripts.release import front_end
from scripts.release.build_version import build_version
from scripts.release.versions import ROOT
from tests.contract.test_packages import LOWEST
from tests.plain_host.hosts import connect, hosts

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(1200)]

ASK = 'import dns.resolver; dns.resolver.resolve_at("169.254.1.1", "box.weave.local")'
HAS_PAGE = "from weave_cli.web.server import read_files; assert 'dagre.js' in read_files()"


def run(*argv, cwd="/", **variables):
    # `timeout` also ends the children.
    argv = [shutil.which("timeout"), "400", *argv]
    return subprocess.check_output(argv, cwd=cwd, env=os.environ | variables, text=True).strip()


def install(venv, *words, **variables):
    run(sys.executable, "-m", "venv", venv)
    run(venv / "bin/pip", "install", "-q", *words, **variables)


@pytest.fixture
def venv(tmp_path):
    yield tmp_path / "venv"
    shutil.rmtree(tmp_path)


@pytest.fixture(scope="module")
def clone(tmp_path_factory):
    """A new repository: for a shallow one, pip's partial clone starts processes without end."""
    top = tmp_path_factory.mktemp("clone")
    for name in run("git", "ls-files", "-co", "--exclude-standard", cwd=ROOT).splitlines():
        if (ROOT / name).is_file():
            (top / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, top / name)
    author = "-c user.name=test -c user.email=test@example.com"
    run("sh", "-ec", f"git init -q; git add .; git {author} commit -qm all", cwd=top)
    return top


@pytest.fixture(scope="module")
def wheel(clone):
    run(sys.executable, "-m", "hatchling", "build", "-t", "wheel", cwd=clone, WHEEL_PARTS="all")
    (path,) = clone.glob("dist/*.whl")
    return path


def assert_two_hosts_work(venv, clone):
    assert run(venv / "bin/weave", "--version") == f"weave {build_version(clone)}"
    run(venv / "bin/python", "-c", HAS_PAGE)
    run(venv / "bin/kubectl-weave", "--help")
    run(venv / "bin/weave", "completion", "bash")
    with hosts("t-install") as (one, other):
        for host, peer in ((one, other), (other, one)):
            host.use(venv)
            host.environment["WEAVE_FAST_PATH"] = "auto"
            host.launch(f'--password "$SECRET" {peer.address}')
        connect(one, other)
        one.wait_for()
        other.wait_for()
        other.sh("weave dns-add box -h box.weave.local")
        one.until("ip netns exec box python -c '" + ASK + "'")
        one.until("weave verify")
        one.until("weave fastpath status | grep -w on")
        assert "1.0.0" in one.sh("echo {} | CNI_COMMAND=VERSION /opt/cni/bin/weave-net")
        assert one.run("weave status").stderr == ""
        one.sh("weave reset")
        assert "Traceback" not in one.log() + other.log(), one.log() + other.log()


def test_install_from_git(clone, venv):
    install(venv, f"git+file://{clone}")

    assert_two_hosts_work(venv, clone)


def test_wheel_with_the_lowest_dependencies(clone, wheel, venv):
    install(venv, wheel, *(f"{name}=={version}" for name, version in LOWEST.items()))

    assert_two_hosts_work(venv, clone)


@pytest.fixture
def registry(tmp_path):
    """A local npm registry with the libraries of the web UI."""
    for package in front_end.PACKAGES:
        archive = tmp_path / front_end.address(package)
        archive.parent.mkdir(parents=True)
        archive.write_bytes(front_end.download(package))
    handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=tmp_path)
    with http.server.HTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


def test_install_without_a_compiler_and_npm(clone, venv, registry):
    install(venv, clone, PATH="/nonexistent", NPM_CONFIG_REGISTRY=registry)

    run(venv / "bin/python", "-c", f"import weave_client, weave.ipam.v1.ipam_pb2; {HAS_PAGE}")
    run(venv / "bin/kubectl-weave", "--help")
    with hosts("t-client", 1) as (host,):
        host.use(venv)
        assert "apt-get install gcc libc6-dev libssl-dev make" in host.refused("weave launch")
