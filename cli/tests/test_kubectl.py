"""`kubectl weave` with a real kubectl: logins and global options.

The workflow also runs this file on macOS and Windows, without the rest of the tests.
"""

import contextlib
import http.server
import json
import os
import shutil
import subprocess
import sys
import tempfile
import threading
from pathlib import Path
from types import SimpleNamespace

import pytest

from weave_kubernetes.testing.service_account import write_account

# The first test may have to build kubectl.
pytestmark = [pytest.mark.slow, pytest.mark.timeout(1500)]

V1 = "client.authentication.k8s.io/v1"
KINDS = {"v1": ("Pod", "Node"), "apps/v1": ("DaemonSet",)}
# It stores nothing, so each run of it would ask again.
LOGIN = """
import json, os, sys
info = json.loads(os.environ["KUBERNETES_EXEC_INFO"])
with open(os.environ["RUNS"], "a") as runs:
    print(json.dumps(info["spec"]), file=runs)
print("Your code:", file=sys.stderr, flush=True)
code = input() if sys.argv[1] == "asks" else sys.argv[1]
status = {"token": "token-" + code, "expirationTimestamp": sys.argv[2]}
print(json.dumps({"apiVersion": info["apiVersion"], "kind": "ExecCredential", "status": status}))
sys.exit(code == "fails")
"""
# A program whose standard input is a terminal. It types a code when it is asked for one.
ON_TERMINAL = """
import os, pty, sys
def read(terminal):
    text = os.read(terminal, 4096)
    if b"Your code:" in text:
        os.write(terminal, b"1234\\n")
    return text
sys.exit(os.waitstatus_to_exitcode(pty.spawn(sys.argv[1:], read)))
"""


def answer(path):
    """An empty cluster."""
    version = path.removeprefix("/apis/").removeprefix("/api/")
    if version in KINDS:
        listed = [
            {"name": f"{kind.lower()}s", "kind": kind, "namespaced": True, "verbs": ["list"]}
            for kind in KINDS[version]
        ]
        return {"kind": "APIResourceList", "groupVersion": version, "resources": listed}
    apps = {"name": "apps", "versions": [{"groupVersion": "apps/v1", "version": "v1"}]}
    return {
        "/api": {"kind": "APIVersions", "versions": ["v1"]},
        "/apis": {"kind": "APIGroupList", "groups": [apps]},
    }.get(path, {"kind": "DaemonSetList", "apiVersion": "apps/v1", "items": []})


@pytest.fixture(scope="module")
def path():
    if sys.platform != "linux":
        assert shutil.which("kubectl")
        return os.environ["PATH"]
    from tests.k8s.binaries import find

    return f"{find('kubectl').parent}:{os.environ['PATH']}"


@pytest.fixture
def laptop(tmp_path, path):
    """`lists` has the headers of each request for the DaemonSets. `status` makes two."""

    class Api(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            asked = self.path.partition("?")[0]
            if asked.endswith("daemonsets"):
                made.lists.append(self.headers)
            body = json.dumps(answer(asked)).encode()
            self.send_response(200)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    def log_in_with(code, mode="IfAvailable", until="2999-01-01T00:00:00Z", **others):
        program = {"command": sys.executable, "args": ["-c", LOGIN, code, until]}
        env = [{"name": "RUNS", "value": str(tmp_path / "runs")}]
        settings = {"apiVersion": V1, "interactiveMode": mode, "env": env} | program | others
        made.users["usual"] = {"exec": settings}

    def run(*words, has_terminal=False):
        cluster = {"server": made.server, "certificate-authority": "ca.crt"}
        config = {
            "current-context": "here",
            "contexts": [{"name": "here", "context": {"cluster": "one", "user": "usual"}}],
            "clusters": [{"name": "one", "cluster": cluster}],
            "users": [{"name": name, "user": user} for name, user in made.users.items()],
        }
        (tmp_path / "config").write_text(json.dumps(config))
        env = {"PATH": path, "KUBECONFIG": str(tmp_path / "config"), "KUBERC": "off"}
        env |= {"KUBECACHEDIR": str(tmp_path / "cache")}
        env["TMPDIR"] = made.temporary

        terminal = [sys.executable, "-c", ON_TERMINAL] if has_terminal else []
        done = subprocess.run(
            [*terminal, sys.executable, "-m", "weave_cli.cluster", *words],
            env=os.environ | env,
            input="",
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=100,
            check=False,
        )
        assert "Traceback" not in done.stdout
        assert list(Path(made.temporary).iterdir()) == []
        return done.stdout

    with (
        http.server.ThreadingHTTPServer(("127.0.0.1", 0), Api) as server,
        # The path of a socket must be short.
        tempfile.TemporaryDirectory() as temporary,
    ):
        tls = write_account(tmp_path, "127.0.0.1", "")
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        made = SimpleNamespace(
            server=f"https://127.0.0.1:{server.server_address[1]}",
            users={"usual": {"token": "usual"}},
            lists=[],
            temporary=temporary,
            log_in_with=log_in_with,
            run=run,
            tokens=lambda: [each["Authorization"].removeprefix("Bearer ") for each in made.lists],
            logins=lambda: list(map(json.loads, (tmp_path / "runs").read_text().splitlines())),
        )
        with contextlib.ExitStack() as stack:
            stack.callback(server.shutdown)
            yield made


@pytest.mark.skipif(sys.platform == "win32", reason="Python has no pseudo-terminal there")
@pytest.mark.parametrize("mode", ["IfAvailable", "Always"])
def test_login_asks_once_on_the_terminal(laptop, mode):
    laptop.log_in_with("asks", mode)

    text = laptop.run("status", has_terminal=True)

    assert "found no DaemonSet" in text
    assert laptop.tokens() == ["token-1234"] * 2
    assert laptop.logins() == [{"interactive": True}]
    assert "token-1234" not in text


def test_login_shows_a_device_code_and_is_told_the_cluster(laptop, tmp_path):
    laptop.log_in_with("device", provideClusterInfo=True)
    laptop.users["usual"]["as"] = "eve"

    text = laptop.run("--kubeconfig", str(tmp_path / "config"), "status")

    (told,) = laptop.logins()
    assert text.count("Your code:") == 1
    assert (told["interactive"], told["cluster"]["server"]) == (False, laptop.server)
    assert laptop.tokens() == ["token-device"] * 2
    assert laptop.lists[0]["Impersonate-User"] == "eve"


@pytest.mark.skipif(sys.platform == "win32", reason="it has named pipes instead of sockets")
def test_first_call_has_the_terminal_if_the_login_cannot_be_shared(laptop, tmp_path):
    laptop.log_in_with("device")
    laptop.temporary = str(tmp_path / ("long" * 30))
    Path(laptop.temporary).mkdir()

    text = laptop.run("status")

    assert "Your code:" in text
    assert laptop.tokens() == ["token-device"] * 2


def test_login_runs_again_when_its_credential_has_expired(laptop):
    laptop.log_in_with("old", until="2001-01-01T00:00:00Z")

    text = laptop.run("status")

    assert laptop.tokens() == ["token-old"] * 2
    assert text.count("Your code:") == len(laptop.logins()) > 2


@pytest.mark.parametrize(
    ("code", "settings", "error"),
    [
        ("fails", {}, "failed with exit status 1"),
        ("asks", {"mode": "Always"}, "needs a terminal"),
        ("", {"command": "no-such-login", "installHint": "brew it"}, "not found. brew it"),
    ],
)
def test_login_that_fails_is_named(laptop, code, settings, error):
    laptop.log_in_with(code, **settings)

    text = laptop.run("status")

    assert error in text.splitlines()[-1]
    assert text.count("Your code:") <= 1
    assert laptop.lists == []


@pytest.mark.skipif(sys.platform == "win32", reason="the login is a shell script")
def test_login_is_found_beside_its_kubeconfig(laptop, tmp_path):
    (tmp_path / "login").write_text(f'#!/bin/sh\nexec "{sys.executable}" "$@"\n')
    (tmp_path / "login").chmod(0o755)
    laptop.log_in_with("near", command="./login")

    laptop.run("status")

    assert (laptop.tokens(), len(laptop.logins())) == (["token-near"] * 2, 1)


@pytest.mark.parametrize("option", ["--user=other", "--token=other"])
def test_option_replaces_the_login_of_the_context(laptop, tmp_path, option):
    laptop.log_in_with("fails")
    laptop.users["other"] = {"token": "other"}

    laptop.run("status", option)

    assert laptop.tokens() == ["other"] * 2
    assert not (tmp_path / "runs").exists()


def test_global_options_reach_kubectl_from_any_place(laptop):
    real, laptop.server = laptop.server, "https://127.0.0.1:1"
    before = "--as", "eve", "--as-group", "a", "--insecure-skip-tls-verify"
    after = "--as-group=b", "-s", real, "--cluster=one", "--request-timeout", "20s", "-v=6"

    text = laptop.run(*before, "status", *after, "--disable-compression=true")

    assert [each.get_all("Impersonate-Group") for each in laptop.lists] == [["a", "b"]] * 2
    assert "Accept-Encoding" not in laptop.lists[0]
    assert "timeout=20s" in text


def test_each_global_option_of_kubectl_is_known(path):
    from weave_cli.cluster.parser import common_options

    listed = subprocess.check_output([shutil.which("kubectl", path=path), "options"], text=True)
    options = [word for word in listed.split() if word.startswith("--") and "=" in word]

    assert len(options) > 20
    assert common_options().parse_known_args([each.rstrip(":") for each in options])[1] == []


@pytest.mark.parametrize("name", ["socket.TCP_KEEPIDLE", "signal.SIGHUP"])
def test_plugin_starts_without_a_name_that_only_some_systems_have(name):
    module, _, attribute = name.partition(".")
    program = f"import {module}, sys; vars({module}).pop('{attribute}', None); "
    program += "from weave_cli.cluster.__main__ import main; sys.exit(main(['status']))"
    env = os.environ | {"PATH": str(Path(__file__).parent)}

    done = subprocess.run(
        [sys.executable, "-c", program], env=env, capture_output=True, check=False
    )

    assert b"needs kubectl in PATH" in done.stderr
