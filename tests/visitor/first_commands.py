"""The README's commands, as visitors run them: `make test-visitor`."""

import json
import re

import pytest

from tests.visitor.machine import BASES, USER, machine
from tests.visitor.packages import add_stand_ins_of_docker, enabled, installed, running
from tests.waiting import wait_until

pytestmark = pytest.mark.timeout(3600)
REGISTRY = "localhost:5000"


def used_mb(host):
    return int(host.sh("du -sx --block-size=1000000 /").split()[0])


def assert_tests_pass(host, user, **variables):
    output = host.sh("make test", user, **variables)
    print(re.search(r"\d{4,} passed.*", output)[0])
    assert "lack of root" not in output
    return output


@pytest.mark.parametrize("release", ["bookworm", "trixie"])
def test_root_runs_both_commands_without_harm(release):
    with machine(release) as host:
        add_stand_ins_of_docker(host)
        packages, services, size = installed(host), (enabled(host), running(host)), used_mb(host)
        assert "Only root can install" in host.run("make test", USER).stdout

        assert "demo: ok" in host.sh("make demo")
        print(f"the demo has installed {used_mb(host) - size} MB")
        assert_tests_pass(host, "root")

        assert installed(host) >= packages
        assert (enabled(host), running(host)) == services
        assert "container" not in host.sh("make test ARGS=libs/model", USER)


@pytest.fixture(scope="module")
def docker():
    with machine("trixie") as host:
        host.start_docker()
        yield host


@pytest.fixture
def old_docker():
    """20.10, with the classic builder. It starts no privileged container if it lacks a capability
    itself."""
    with machine("bookworm") as host:
        host.start_docker()
        yield host


@pytest.fixture(scope="module")
def podman():
    """Without root, and without a session of systemd."""
    with machine("trixie") as host:
        # crun refuses a machine that has both versions of cgroups.
        host.install("podman runc uidmap")
        host.import_bases("podman")
        yield host


@pytest.fixture(scope="module", params=["docker", "podman"])
def engine(request):
    return request.param, request.getfixturevalue(request.param)


def test_user_runs_both_commands_in_a_container(engine):
    name, host = engine

    demo = host.sh("make demo", USER, **BASES)
    tests = assert_tests_pass(host, USER, **BASES)

    assert "demo: ok" in demo
    assert all("privileged container" in each.splitlines()[0] for each in (demo, tests))
    assert host.sh(f"{name} ps -aq 2>/dev/null; {name} volume ls -q 2>/dev/null", USER) == ""


def test_docker_builds_the_image_from_a_clone(old_docker):
    docker = old_docker
    arguments = "--build-arg BASE --build-arg GO_BASE --build-arg GOPROXY"

    docker.sh(f"docker build {arguments} -t plain .", USER, **BASES, GOPROXY="")

    run = "docker run --rm --network none plain"
    assert docker.sh(f"{run} weave --version") == f"weave {docker.sh('cat VERSION')}"
    assert docker.sh(f"{run} find /usr/lib/weave -name lit-html.js")
    assert docker.sh(f"{run} find /usr/local/share -name '*.crt'") == ""
    assert "GOPROXY" not in docker.sh("docker history --no-trunc plain; docker inspect plain")


def test_engine_loads_the_archive_with_both_tags(engine):
    name, host = engine
    host.sh("make images", USER, **BASES)
    tags = host.sh("scripts/build-version; cat VERSION", USER).split()

    loaded = host.sh(f"{name} load -i build/images/weave-net.tar", USER)

    assert all(f"weave-net:{tag}\n" in loaded for tag in tags)
    run = f"{name} run --rm --network none docker.io/library/weave-net:{tags[1]}"
    assert f"weave {tags[0]}" in host.sh(f"{run} weave --version", USER)
    # The router gets its capabilities from this attribute.
    read = 'import os; os.getxattr("/usr/libexec/weave/setpriv", "security.capability")'
    host.sh(f"{run} python -c '{read}'", USER)


def test_user_publishes_with_only_an_engine(engine):
    _, host = engine
    host.install("docker-registry curl")
    storage = {"filesystem": {"rootdirectory": "/srv/registry"}}
    settings = {"version": 0.1, "storage": storage, "http": {"addr": REGISTRY}}
    (host.root / "srv/registry.yaml").write_text(json.dumps(settings))
    host.sh("setsid -f docker-registry serve /srv/registry.yaml >/dev/null 2>&1")
    wait_until(lambda: host.run(f"curl -f {REGISTRY}/v2/").returncode == 0)

    options = "--plain-http --arch=$(dpkg --print-architecture)"
    host.sh(f'make publish REGISTRY={REGISTRY}/network ARGS="{options}"', USER, **BASES)

    manifest = host.sh("cat build/publish/weave-net.yaml")
    (digest,) = set(re.findall(rf'image: "{REGISTRY}/network/weave-net:.*@(.*)"', manifest))
    accept = "Accept: application/vnd.oci.image.index.v1+json"
    index = host.sh(f"curl -fs -H '{accept}' {REGISTRY}/v2/network/weave-net/manifests/{digest}")
    assert len(json.loads(index)["manifests"]) == 1
