"""One login for all calls of kubectl.

kubectl runs the exec plugin of a kubeconfig once in each process, and the plugin can ask the user
only if kubectl has the terminal. Our calls are many, run side by side, and read from pipes. So a
further kubeconfig gives kubectl a small program in place of the plugin, which asks this process.
This one runs the plugin on the terminal, and keeps the credential in memory until it expires.
"""

from __future__ import annotations

import atexit
import contextlib
import json
import math
import os
import secrets
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Mapping, Sequence
from datetime import datetime
from multiprocessing import AuthenticationError
from multiprocessing.connection import Listener
from pathlib import Path
from typing import Any

from weave_cli.console.text import printable

# Only the children of this process know its value.
_KEY = "KUBECTL_WEAVE_LOGIN"
_INFO = "KUBERNETES_EXEC_INFO"
_ASK = f"""
import os, sys
from multiprocessing.connection import Client
with Client(sys.argv[1], authkey=os.environ["{_KEY}"].encode()) as parent:
    parent.send_bytes(os.environ["{_INFO}"].encode())
    credential = parent.recv_bytes()
sys.stdout.buffer.write(credential)
sys.exit(not credential)
"""
# The other fields of a user are credentials, which must not be copied to a file.
_COPIED = {"exec", "extensions", "as", "as-uid", "as-groups", "as-user-extra"}
# The calls that have waited for a failed login do not each ask the user again.
_FAILED_S = 5.0


class SharedLogin:
    """Answers kubectl processes that have `variables`, until this process ends."""

    def __init__(self, name: str, user: Mapping[str, Any], files: Sequence[Path]) -> None:
        """`name` and `user` are an entry of the kubeconfig, which consists of `files`.

        Raises OSError.
        """
        self.was_asked = False
        # Why the last run of the plugin gave no credential.
        self.failure = ""
        self._plugin = user["exec"]
        self._files = files
        self._credential = b""
        self._valid_until = 0.0
        key = secrets.token_hex(16)
        self._listener = Listener(authkey=key.encode(), backlog=128)
        asking = {
            "apiVersion": self._plugin.get("apiVersion"),
            "provideClusterInfo": self._plugin.get("provideClusterInfo", False),
            "interactiveMode": "Never",
            "command": sys.executable,
            "args": ["-ISc", _ASK, self._listener.address],
        }
        folder = tempfile.mkdtemp(prefix="kubectl-weave-")
        atexit.register(shutil.rmtree, folder, ignore_errors=True)
        first = Path(folder, "config")
        users = [{"name": name, "user": {**user, "exec": asking}}]
        first.write_text(json.dumps({"apiVersion": "v1", "kind": "Config", "users": users}))
        # Of two users with one name, kubectl takes that of the first file.
        self.variables = {"KUBECONFIG": os.pathsep.join(map(str, (first, *files))), _KEY: key}
        threading.Thread(target=self._serve, daemon=True).start()

    @staticmethod
    def fits(user: Mapping[str, Any]) -> bool:
        """Whether the plugin is the only credential of this user."""
        return user.keys() <= _COPIED

    def forget(self) -> None:
        """The API server has refused the credential."""
        self._valid_until = 0.0

    def _serve(self) -> None:
        while True:
            # The kubectl of a client may be ended at any time.
            with (
                contextlib.suppress(OSError, EOFError, AuthenticationError),
                self._listener.accept() as client,
            ):
                info = json.loads(client.recv_bytes())
                self.was_asked = True
                if time.time() >= self._valid_until:
                    self._renew(info)
                client.send_bytes(self._credential)

    def _renew(self, info: dict[str, Any]) -> None:
        try:
            self._credential, self.failure = self._run(info), ""
            self._valid_until = _expiry(self._credential)
        except (OSError, ValueError) as error:
            self._credential, self._valid_until = b"", time.time() + _FAILED_S
            self.failure = printable(f"the login with {self._plugin.get('command')} {error}")

    def _run(self, info: dict[str, Any]) -> bytes:
        """Raises ValueError with the end of a sentence, and OSError."""
        plugin, mode = self._plugin, self._plugin.get("interactiveMode")
        may_ask = info["spec"]["interactive"] = mode != "Never" and os.isatty(0)
        if mode == "Always" and not may_ask:
            raise ValueError("needs a terminal as standard input")
        given = {each["name"]: each["value"] for each in plugin.get("env") or ()}
        with subprocess.Popen(
            [self._program(), *(plugin.get("args") or ())],
            env=os.environ | given | {_INFO: json.dumps(info)},
            stdin=None if may_ask else subprocess.DEVNULL,
            stdout=subprocess.PIPE,
        ) as process:
            atexit.register(process.kill)
            credential, _ = process.communicate()
            atexit.unregister(process.kill)
        if process.returncode:
            raise ValueError(f"failed with exit status {process.returncode}")
        return credential

    def _program(self) -> str:
        """A relative path begins at the folder of its kubeconfig."""
        command = self._plugin.get("command", "")
        folders = [each.absolute().parent for each in self._files]
        if os.sep not in command:
            # On Windows, `which` alone would also run a program of the current folder.
            folders = [Path(each) for each in os.get_exec_path() if Path(each).is_absolute()]
        endings = [*os.environ.get("PATHEXT", "").split(os.pathsep), ""]
        places = (f"{folder / command}{ending}" for folder in folders for ending in endings)
        found = next(filter(None, map(shutil.which, places)), None)
        if not found:
            hint = " ".join(self._plugin.get("installHint", "").split())
            raise ValueError(f"failed: the program was not found. {hint}".rstrip())
        return found


def _expiry(credential: bytes) -> float:
    """kubectl itself says what is wrong with a credential."""
    try:
        status = json.loads(credential)["status"]
        return datetime.fromisoformat(status["expirationTimestamp"]).timestamp()
    except ValueError, KeyError, TypeError:
        return math.inf


def kubeconfigs(given: str) -> list[Path]:
    """The files that kubectl reads. `given` is the value of --kubeconfig."""
    listed = [given] if given else os.environ.get("KUBECONFIG", "").split(os.pathsep)
    return [Path(each) for each in listed if each] or [Path.home() / ".kube" / "config"]


def user_of(config: str, context: str, user: str) -> tuple[str, dict[str, Any]]:
    """The name and the entry of the user in the output of `kubectl config view`. Empty: none."""
    try:
        found = json.loads(config)
        contexts = {each["name"]: each["context"] for each in found["contexts"] or ()}
        name = user or contexts[context or found["current-context"]]["user"]
        return name, {each["name"]: each["user"] for each in found["users"]}[name]
    except ValueError, KeyError, TypeError:
        return "", {}
