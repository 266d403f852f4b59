"""How long starts wait for a host, and which of them are repeated."""

import asyncio
import socket

import pytest

from weave_host import readiness
from weave_host.docker import restarts as docker
from weave_host.podman import restarts as podman
from weave_model.errors import NotReady

EARLY = "cannot join network of a non running container"
OURS = f"IpamDriver.RequestAddress: {readiness.PASSING}: router: socket absent"


class Host:
    """A host whose clock passes one second at each look."""

    def __init__(self, monkeypatch, ready_at):
        self.now, self.ready_at = 0, ready_at
        monkeypatch.setattr(readiness, "_PAUSE_S", 0)
        self.readiness = readiness.Readiness(self.ask, lambda: self.now)

    async def ask(self):
        self.now += 1
        return "" if self.now >= self.ready_at else "no address"


async def test_start_waits_for_a_host_that_is_starting(monkeypatch):
    host = Host(monkeypatch, ready_at=15)

    await host.readiness.wait()

    assert (host.now, host.readiness.has_recovered) == (15, True)
    host.now += 60
    assert not host.readiness.has_recovered


async def test_starts_share_one_time_limit(monkeypatch):
    host = Host(monkeypatch, ready_at=1000)

    for _ in range(10):
        with pytest.raises(NotReady, match="is not ready: no address"):
            await host.readiness.wait()

    assert (host.now, host.readiness.has_recovered) == (20 + 9, False)


@pytest.mark.parametrize(
    ("ready_at", "status"),
    [(5, "attaches containers"), (1000, "cannot attach containers: no address")],
)
async def test_systemd_learns_of_the_start_when_ready_or_at_the_limit(
    ready_at, status, monkeypatch
):
    host = Host(monkeypatch, ready_at)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind("")
        systemd.settimeout(0)
        monkeypatch.setenv("NOTIFY_SOCKET", "@" + systemd.getsockname()[1:].decode())
        following = asyncio.create_task(host.readiness.follow())
        said = [await asyncio.get_running_loop().sock_recv(systemd, 999) for _ in range(2)]
        following.cancel()

    assert said[0] == b"STATUS=cannot attach containers: no address"
    assert (said[1].decode(), host.now) == (f"READY=1\nSTATUS={status}", min(ready_at, 20))


@pytest.mark.parametrize(
    ("status", "policy", "error", "options", "is_due"),
    [
        ("exited", "always", OURS, {}, True),
        ("exited", "unless-stopped", 'legacy plugin: plugin "weavemesh" not found', {}, True),
        ("exited", "on-failure", "dial unix /run/docker/plugins/weavemesh.sock: refused", {}, True),
        ("exited", "always", EARLY, {"NetworkMode": "container:web"}, True),
        ("exited", "always", EARLY, {"Links": ["/web:/app/web"]}, True),
        ("exited", "always", "", {"NetworkMode": "container:web"}, False),
        ("exited", "always", "no such volume", {"NetworkMode": "container:web"}, False),
        ("exited", "always", EARLY, {"NetworkMode": "container:other"}, False),
        ("exited", "always", "ProgramExternalConnectivity: port 80 is in use", {}, False),
        ("exited", "unless-stopped", "", {}, False),
        ("exited", "no", OURS, {}, False),
        ("created", "always", OURS, {}, False),
    ],
)
def test_container_starts_only_if_it_failed_for_us(status, policy, error, options, is_due):
    container = {
        "State": {"Status": status, "Error": error},
        "HostConfig": {"RestartPolicy": {"Name": policy}, **options},
    }

    assert docker.is_due(container, {"web"}) == is_due


@pytest.mark.parametrize(
    ("unit", "command", "status", "stopped", "is_due"),
    [
        ("podman-restart.service", "podman start --all", 125, ["web"], True),
        ("podman-restart.service", "podman start --all", 125, [], False),
        ("web.service", "podman run --network=weave:ip=10.32.0.9 nginx", 126, [], True),
        ("web.service", "podman start web", 0, ["web"], True),
        ("web.service", "podman run --network weave2 nginx", 126, ["web"], False),
        ("backup.service", "podman run --network weave backup", 1, [], False),
    ],
)
def test_unit_starts_only_if_podman_failed_on_our_network(unit, command, status, stopped, is_due):
    main = f"ExecMainCode={int(bool(status))}\nExecMainStatus={status}"
    shown = f"{main}\nExecStart={{ argv[]={command} ; code=(null) ; status=0/0 }}"

    assert podman.is_due(unit, shown, {"weave"}, stopped) == is_due
