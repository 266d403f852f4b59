"""The services as instances of the systemd unit `weave@.service`."""

from __future__ import annotations

import contextlib
import shutil
from collections.abc import Callable
from pathlib import Path

from weave_cli.launch import service, settings
from weave_cli.launch.programs import run
from weave_model.version import VERSION
from weave_runtime.filesystem.files import replace_file

FOLDER = Path("/etc/systemd/system")
_UNIT = FOLDER / "weave@.service"
_SLEEVE = FOLDER / "weave@sleeve.service.d"
_PODMAN = FOLDER / "podman-restart.service.d/weave.conf"
# What the units were last started with.
_APPLIED = Path("/run/weave/launch/applied.json")
_TEXT = """\
# Written by `weave launch` {version}. Use `systemctl edit` for changes.
[Unit]
Description=weave-net %i
Wants=network-online.target
After=network-online.target
Before=docker.service podman-restart.service
StartLimitIntervalSec=0

[Service]
# `host` reports its start when it can attach containers, or has tried for 20 s.
Type=notify
TimeoutStartSec=120
ExecStart="{python}" {arguments} %i
SyslogIdentifier=weave-%i
Restart=always
RestartSec=2
TimeoutStopSec=30

[Install]
WantedBy=multi-user.target
"""
# After SIGTERM, sleeve stays for as long as the router is down. Packets wait for its restart.
_OF_SLEEVE = b"[Service]\nKillSignal=SIGKILL\nSuccessExitStatus=SIGKILL\nRestartSec=100ms\n"
_OF_PODMAN = b"""\
# Written by `weave launch`. This unit fails if a container has to wait for weave-net.
# systemd must not end the other containers then.
[Service]
KillMode=process
"""


def has_systemd() -> bool:
    """Whether systemd manages this host, as in sd_booted(3)."""
    return Path("/run/systemd/system").is_dir()


def in_state(states: str = "active,activating") -> list[str]:
    """The names of our units that have one of these states."""
    if not (has_systemd() and _UNIT.exists()):
        return []
    found = run("systemctl", "list-units", "--plain", "--no-legend", f"--state={states}", "weave@*")
    return [line.split()[0] for line in found.splitlines()]


def start(wait: Callable[[], None]) -> None:
    """Starts the units, now and at each boot. Restarts them for new variables or a new version."""
    python, *arguments = service.COMMAND
    ours = {f"weave@{name}.service" for name in service.NAMES}
    text = _TEXT.format(
        version=VERSION, python=python.replace("%", "%%"), arguments=" ".join(arguments)
    )
    replace_file(_UNIT, text.encode(), 0o644)
    replace_file(_SLEEVE / "launch.conf", _OF_SLEEVE, 0o644)
    replace_file(_PODMAN, _OF_PODMAN, 0o644)
    run("systemctl", "enable", *ours)
    applied, wanted = settings.load(_APPLIED), {"unit": text, "variables": settings.load()}
    running, sleeve, host = in_state(), "weave@sleeve.service", "weave@host.service"
    if applied != wanted:
        _APPLIED.unlink(missing_ok=True)
        run("systemctl", "restart", *{*ours, *running} - {sleeve, host})
        run("systemctl", "stop", host)
    # The start of `host` waits for peers, which may be launched later.
    run("systemctl", "start", "--no-block", *ours)
    wait()
    # sleeve and the router keep the devices for each other, so they restart one after the other.
    if sleeve in running and applied.get("unit") != text:
        run("systemctl", "restart", sleeve)
    settings.save(wanted, _APPLIED)


def stop() -> None:
    """Stops all instances, also for the next boot."""
    if has_systemd() and _UNIT.exists():
        run("systemctl", "disable", _UNIT.name)
        run("systemctl", "stop", "weave@*")


def remove() -> None:
    """Removes the files of the stopped units."""
    if has_systemd() and _UNIT.exists():
        shutil.rmtree(_SLEEVE, ignore_errors=True)
        _PODMAN.unlink(missing_ok=True)
        with contextlib.suppress(OSError):
            _PODMAN.parent.rmdir()
        _UNIT.unlink()
        run("systemctl", "daemon-reload")
