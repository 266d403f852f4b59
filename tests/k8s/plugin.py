"""`kubectl weave`, as kubectl finds and runs it."""

import contextlib
import json
import os
import re
import signal
import subprocess
import sys
import urllib.request
from pathlib import Path

from tests.k8s.binaries import find
from tests.k8s.cluster import wait

SYSTEM = ("-n", "kube-system")


@contextlib.contextmanager
def started(cluster, *words):
    folders = find("kubectl").parent, Path(sys.executable).parent
    env = {"PATH": ":".join(map(str, folders)), "KUBECONFIG": str(cluster.kubeconfig)}
    with subprocess.Popen(
        # A job in the background of a shell ignores SIGINT.
        ["/usr/bin/env", "--default-signal=INT", "kubectl", "weave", *words],
        env=os.environ | env,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        start_new_session=True,
    ) as process:
        try:
            yield process
        finally:
            process.terminate()


def finish(process):
    text = process.stdout.read()
    print(text)
    assert "Traceback" not in text
    return process.wait(), text


def plugin(cluster, *words):
    with started(cluster, *words) as process:
        return finish(process)


def interrupt(process):
    """Ctrl-C."""
    os.killpg(process.pid, signal.SIGINT)
    assert finish(process)[0] == 130


def read_until(process, pattern):
    for line in process.stdout:
        print(line, end="")
        if found := re.search(pattern, line):
            return found[0]
    raise AssertionError(f"it ended without {pattern}")


def page(address, path="now/0"):
    with urllib.request.urlopen(address + path, timeout=30) as answer:
        return json.load(answer)


def results(text):
    """The result of each check."""
    return {name: word for word, name in re.findall(r"(?m)^(ok|FAIL|skip|\?) +([\w-]+)", text)}


def wait_until_clean(cluster):
    words = "pods,services,networkpolicies", "-A", "-l", "weave-net.io/check"
    wait("the objects of the check are gone", lambda: not cluster.get(*words)["items"], 120)


def wait_until_healthy(cluster):
    wait("no node has a problem", lambda: plugin(cluster, "status")[0] == 0, 180)
