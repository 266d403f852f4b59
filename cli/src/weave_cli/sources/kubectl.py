"""Reaches a cluster through kubectl, which knows every kind of kubeconfig and login."""

from __future__ import annotations

import contextlib
import copy
import json
import os
import re
import subprocess
import tempfile
import threading
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from subprocess import PIPE
from typing import IO, Any, NamedTuple

from weave_cli.carrier.channel import OLDER, Broken, Stream
from weave_cli.console.failure import Unusable
from weave_cli.console.terminal import warn
from weave_cli.console.text import printable
from weave_cli.sources import raw_lists
from weave_cli.sources.login import SharedLogin, kubeconfigs, user_of
from weave_client import Node

_TIMEOUT_S = 300
_UNKNOWN_KIND = "the server doesn't have a resource type"
_REFUSED = "You must be logged in"
_EXITED = "command terminated with exit code"
# `kubectl exec` passes no signal on, but the standard input ends with it. The first line is the
# input of the program.
_LEASH = """
import io, json, os, signal, sys, threading, time
sys.stdin = io.TextIOWrapper(io.BytesIO(json.loads(sys.stdin.readline()).encode()))
def leash():
    os.read(0, 1)
    os.kill(os.getpid(), signal.SIGINT)
    time.sleep(2)
    os._exit(130)
threading.Thread(target=leash, daemon=True).start()
exec(sys.argv.pop(1))
"""
_NO_CARRIER = 69
_CARRIER = f"""
import importlib.util, runpy, sys
importlib.util.find_spec("weave_cli.answering") or sys.exit({_NO_CARRIER})
runpy.run_module("weave_cli.answering", run_name="__main__")
"""

OnLine = Callable[[str], None]


class Done(NamedTuple):
    """A program that has ended."""

    status: int
    out: str
    err: str

    @property
    def cause(self) -> str:
        """The last line of its errors. That of the API server names a missing right."""
        last = self.err.strip().rpartition("\n")[2].removeprefix("ERROR: ")
        # The URL of an exec holds the whole program.
        last = re.sub(r"\?command=[^\s\"]*", "", last)
        return printable(last) or f"exit status {self.status}"


class Kubectl:
    """Has the rights of the user. Its methods raise Unusable, and any thread may call them."""

    def __init__(
        self, kubeconfig: str = "", context: str = "", user: str = "", others: Sequence[str] = ()
    ) -> None:
        """`user` is impersonated. `others` are further global options, each as one word."""
        given = {"kubeconfig": kubeconfig, "context": context, "as": user}
        self._launcher = _Launcher([*(f"--{k}={v}" for k, v in given.items() if v), *others])
        self._running: set[subprocess.Popen[str]] = set()
        self.closed = threading.Event()

    def another(self) -> Kubectl:
        """One for the same cluster, which is not closed."""
        other = copy.copy(self)
        other._running, other.closed = set(), threading.Event()  # noqa: SLF001
        return other

    def close(self) -> None:
        """Ends all calls, also later ones."""
        self.closed.set()
        for process in self._running.copy():
            process.kill()

    def objects(
        self, kind: str, namespace: str = "", name: str = "", labels: str = "", fields: str = ""
    ) -> list[dict[str, Any]]:
        """The objects of a kind. None if the cluster does not define it."""
        words = ["get", kind, "--output=json"]
        words.append(f"--namespace={namespace}" if namespace else "--all-namespaces")
        chosen = ",".join(filter(None, [name and f"metadata.name={name}", fields]))
        if kind in raw_lists.KINDS and self._launcher.can_ask_raw(_TIMEOUT_S):
            return raw_lists.read(partial(self._raw, kind), kind, namespace, labels, chosen)
        if chosen:
            words.append(f"--field-selector={chosen}")
        if labels:
            words.append(f"--selector={labels}")
        try:
            return list(json.loads(self.run(*words))["items"])
        except Unusable as error:
            if _UNKNOWN_KIND in str(error):
                return []
            raise

    def run(
        self,
        *words: str,
        stdin: str = "",
        timeout_s: float = _TIMEOUT_S,
        on_line: OnLine | None = None,
    ) -> str:
        """The output. With `on_line`, that gets each line instead, and there is no time limit."""
        done = self._call(words, stdin, timeout_s, on_line)
        if done.status:
            raise Unusable(f"kubectl {' '.join(words[:2])}: {done.cause}")
        return done.out

    def python(
        self,
        where: Sequence[str],
        *program: str,
        stdin: str = "",
        timeout_s: float,
        on_line: OnLine | None = None,
    ) -> Done:
        """Runs source text with arguments in a container. It ends when this process does."""
        words = ["exec", *where, "--stdin", "--", "python3", "-c", _LEASH, *program]
        done = self._call(words, f"{json.dumps(stdin)}\n", timeout_s, on_line)
        if done.status and _EXITED not in done.err:
            raise Unusable(f"kubectl exec: {done.cause}")
        return done._replace(err=done.err.partition(_EXITED)[0])

    def ask[V](
        self, where: Sequence[str], question: Callable[[Node], V], timeout_s: float | None
    ) -> V:
        """Asks the node of an agent's container. Also raises what `question` raises."""
        words = ["exec", *where, "--stdin", "--", "python3", "-c", _CARRIER]
        with self._started(words, timeout_s) as (process, done):
            pipes: Any = process.stdout, process.stdin
            try:
                with Stream(*(each.buffer for each in pipes)).node() as node:
                    return question(node)
            except Broken as error:
                # Output that is no answer would keep the process from its end.
                pipes[0].close()
                ended = done()
                if ended.status == _NO_CARRIER:
                    raise Unusable(OLDER) from error
                cause = ended._replace(err=ended.err.partition(_EXITED)[0]).cause
                raise Unusable(f"kubectl exec: {cause}") from error

    def _raw(self, kind: str, path: str) -> str:
        done = self._call(["get", f"--raw={path}"], "", _TIMEOUT_S, None)
        if done.status:
            raise Unusable(f"kubectl get {kind}: {done.cause}")
        return done.out

    def _call(
        self, words: Sequence[str], stdin: str, timeout_s: float, on_line: OnLine | None
    ) -> Done:
        lines: list[str] = []
        with self._started(words, None if on_line else timeout_s) as (process, done):
            assert process.stdin
            assert process.stdout
            # kubectl may have failed already. Windows has no BrokenPipeError for that.
            with contextlib.suppress(OSError):
                print(stdin, end="", file=process.stdin, flush=True)
                if words[0] != "exec":
                    process.stdin.close()
            for line in process.stdout:
                (on_line or lines.append)(line)
            return done()._replace(out="".join(lines))

    @contextlib.contextmanager
    def _started(
        self, words: Sequence[str], timeout_s: float | None
    ) -> Iterator[tuple[subprocess.Popen[str], Callable[[], Done]]]:
        """Yields the process, and a function that waits for its end. It is killed afterwards."""
        is_late = threading.Event()

        def give_up() -> None:
            is_late.set()
            process.kill()

        def done() -> Done:
            status = process.wait()
            if is_late.is_set():
                raise Unusable(f"kubectl {' '.join(words[:2])}: no answer in {timeout_s:g} s")
            errors.seek(0)
            ended = Done(status, "", errors.read().decode(errors="replace"))
            self._launcher.ended(ended)
            return ended

        timer = threading.Timer(timeout_s or 0, give_up)
        self._launcher.log_in(timeout_s or _TIMEOUT_S)
        with tempfile.TemporaryFile() as errors, self._launcher.start(words, errors) as process:
            assert process.stdin
            try:
                self._running.add(process)
                if self.closed.is_set():
                    raise Unusable("interrupted")
                if timeout_s:
                    timer.start()
                yield process, done
            finally:
                timer.cancel()
                process.kill()
                self._running.discard(process)
                with contextlib.suppress(OSError):
                    process.stdin.close()


class _Launcher:
    """Starts kubectl with the user's options and login."""

    def __init__(self, options: Sequence[str]) -> None:
        self._options = options
        self._turn = threading.Lock()
        self._is_prepared = self._can_ask_raw = False
        self._login: SharedLogin | None = None

    def can_ask_raw(self, timeout_s: float) -> bool:
        """Whether `kubectl get --raw` reaches the same API server as other calls."""
        self.log_in(timeout_s)
        return self._can_ask_raw

    def log_in(self, timeout_s: float) -> None:
        """The first call may ask the user, who has no time limit."""
        with self._turn:
            if self._is_prepared:
                return
            self._is_prepared = True
            config = self._output("config", "view", "--raw", "--output=json", timeout_s=timeout_s)
            chosen = map(self._value, ("context", "cluster", "server"))
            self._can_ask_raw = raw_lists.is_possible(config, *chosen)
            name, user = user_of(config, self._value("context"), self._value("user"))
            if not user.get("exec"):
                return
            # The folder for temporary files may have too long a name for a socket.
            with contextlib.suppress(OSError):
                files = kubeconfigs(self._value("kubeconfig"))
                self._login = SharedLogin(name, user, files) if SharedLogin.fits(user) else None
            if self._login:
                self._output("get", "--raw=/version", "--request-timeout=10s")
                if self._login.failure:
                    raise Unusable(self._login.failure)
                if self._login.was_asked:
                    return
            # kubectl has another credential, or allows only certain plugins. Then the plugin itself
            # must keep what it gets in this call.
            self._login = None
            self._output("get", "--raw=/version", has_terminal=True)

    def start(
        self, words: Sequence[str], errors: IO[bytes] | int | None, stdin: int | None = PIPE
    ) -> subprocess.Popen[str]:
        """Its output is a pipe."""
        login = self._login
        # This option would hide the kubeconfig of the login.
        options = [o for o in self._options if not (login and o.startswith("--kubeconfig="))]
        try:
            return subprocess.Popen(
                ["kubectl", *options, *words],
                env=os.environ | login.variables if login else None,
                stdin=stdin,
                stdout=PIPE,
                stderr=errors,
                encoding="utf-8",
                errors="replace",
            )
        except OSError as error:
            raise Unusable(f"this command needs kubectl in PATH: {error.strerror}") from error

    def ended(self, done: Done) -> None:
        """Shows the log that `-v` asks for. Raises Unusable if the login has failed."""
        if done.err and self._value("v") not in ("", "0"):
            warn(done.err.rstrip())
        if done.status and self._login:
            if self._login.failure:
                raise Unusable(self._login.failure)
            if _REFUSED in done.err:
                self._login.forget()

    def _output(
        self, *words: str, timeout_s: float | None = None, has_terminal: bool = False
    ) -> str:
        """Errors are left to the next call."""
        stream = None if has_terminal else subprocess.DEVNULL
        with self.start(words, stream, stream) as process:
            try:
                return process.communicate(timeout=timeout_s)[0]
            except subprocess.TimeoutExpired:
                return ""
            finally:
                process.kill()

    def _value(self, option: str) -> str:
        given = dict(each.partition("=")[::2] for each in self._options)
        return given.get(f"--{option}", "")
