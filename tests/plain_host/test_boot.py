"""What ran before a boot runs after it. systemd starts dockerd and podman with Debian's units."""

import contextlib

import pytest

from tests.plain_host.hosts import hosts
from weave_lab import engines

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(900)]

RUN = "run -d --pull never --stop-signal KILL --cap-add NET_RAW"
SLEEP = "busybox sleep 1d"
ENDS_AT_SIGTERM = "busybox sh -c 'trap exit TERM; sleep 1d & wait'"
UNIT = f"""
[Service]
Type=forking
ExecStart=podman {RUN} --replace --name unit --network weave {SLEEP}
[Install]
WantedBy=multi-user.target
"""
ON_WEAVE = {"docker": ["always", "unless", "fixed", "sidecar"], "podman": ["always", "unit"]}


@pytest.fixture(scope="module", params=["bookworm", "forky"])
def host(request):
    with hosts(f"t-boot-{request.param}", 1) as (host,):
        engines.Docker(host.node, request.param).enable()
        engines.install_podman(host.node)
        engines.enable_podman(host.node)
        host.boot()
        host.sh(engines.busybox_import("docker"))
        host.sh("weave launch; weave prime")
        host.until("podman network exists weave")
        for name, options in {
            "always": "--restart always --network weave",
            "unless": "--restart unless-stopped --network weave",
            "fixed": "--restart always --network weave --ip 10.32.0.77",
            "sidecar": "--restart always --network container:always",
            "bridged": "--restart always",
            "stopped": "--restart unless-stopped --network weave",
            "once": "--network weave",
        }.items():
            host.sh(f"docker {RUN} --name {name} {options} {SLEEP}")
        host.sh("docker stop stopped")
        host.sh(f"podman {RUN} --name always --restart always --network weave {SLEEP}")
        host.sh(f"podman {RUN} --name bridged --restart always {ENDS_AT_SIGTERM}")
        host.sh(f"echo '{UNIT}' >/etc/systemd/system/own.service; systemctl enable --now own")
        yield host


def runs(engine, name):
    return f"{engine} top {name} | grep sleep"


def assert_all_return(host):
    for engine, names in ON_WEAVE.items():
        for name in names:
            host.until(runs(engine, name))
            host.sh(f"{engine} exec {name} ping -c1 -W5 10.32.0.1")
        host.sh(runs(engine, "bridged"))
    assert host.sh("docker inspect -f '{{.State.Status}}' stopped once").split() == ["exited"] * 2
    assert "Traceback" not in host.log()


def assert_others_run(host):
    """dockerd answers only when it has tried to start each container."""
    host.until("systemctl is-active docker; systemctl is-active multi-user.target")
    for engine in ON_WEAVE:
        host.sh(runs(engine, "bridged"))
        assert host.run(runs(engine, "always")).returncode
    assert host.sh("podman inspect -f '{{.RestartCount}}' bridged") == "0"
    host.sh("kill -0 $(podman inspect -f '{{.State.ConmonPid}}' bridged)")


@contextlib.contextmanager
def drop_in(host, service, line):
    folder = f"/etc/systemd/system/weave@{service}.service.d"
    host.sh(f"mkdir {folder}; printf '[Service]\\n{line}\\n' >{folder}/test.conf")
    try:
        yield
    finally:
        host.sh(f"rm -r {folder}; systemctl daemon-reload")


def test_containers_return_after_a_power_cut(host):
    host.cut_power()
    host.boot()

    assert_all_return(host)


def test_containers_return_when_a_late_address_comes(host):
    host.cut_power()
    with host.without_addresses():
        host.boot()
        assert_others_run(host)
        status = host.sh("systemctl show -p StatusText weave@host")

    assert_all_return(host)
    assert "no underlay address" in status


@pytest.mark.parametrize("service", ["router", "host"])
def test_containers_return_when_a_service_starts_at_last(host, service):
    host.cut_power()
    with drop_in(host, service, "ExecStartPre=false"):
        host.boot()
        assert_others_run(host)

    assert_all_return(host)
