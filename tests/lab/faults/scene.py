"""Two pods between which a connection should work."""

from __future__ import annotations

import contextlib
import json
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import count
from typing import Any

from tests.waiting import wait_until
from weave_lab import Lab, LabSpec, Node, Pod
from weave_lab.command import SLOWNESS
from weave_lab.node import READY_TIMEOUT_S
from weave_lab.services import ALL, selected

PORT = 8080
# The API server of the lab. It is neither a node nor a pod.
OUTSIDE = "10.99.0.254"
OUTSIDE_PORT = 6443
_API = f"https://{OUTSIDE}:{OUTSIDE_PORT}"
_GROUP = "/apis/policy.networking.k8s.io"
_CLUSTER_POLICIES = f"{_GROUP}/v1alpha2/clusternetworkpolicies"
_POLICIES = "/apis/networking.k8s.io/v1/namespaces/default/networkpolicies"
_LISTEN = """
import signal, socket, sys
address, port, kind, backlog = sys.argv[1], int(sys.argv[2]), sys.argv[3], int(sys.argv[4])
family = socket.AF_INET6 if ":" in address else socket.AF_INET
made = socket.socket(family, socket.SOCK_DGRAM if kind == "UDP" else socket.SOCK_STREAM)
made.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
made.bind((address, port))
if kind == "TCP":
    made.listen(backlog)
print("listening", flush=True)
while kind == "UDP":
    made.sendto(*made.recvfrom(100))
signal.pause()
"""
# The kernel accepts connections for the program, so the program itself need not.
_CONNECT = "exec 3<>/dev/tcp/$0/$1"
_LARGE = "ping -c 1 -M do -s 1400 $0"
_SCRIPTS = {
    "TCP": _CONNECT,
    "UDP": "exec 3<>/dev/udp/$0/$1; echo >&3; read -u 3",
    "ICMP": "ping -c 1 $0",
}
# In the image, root is in the groups of the sockets.
_GROUPS = ",".join(str(each.gid) for name in (ALL, "npc") for each in selected(name))
_WITHOUT_RIGHTS = ["setpriv", "--bounding-set=-all", "--inh-caps=-all", f"--groups={_GROUPS}"]
_ANSWER_S = str(0.3 * SLOWNESS)
# Without ICMP, the router needs up to 50 seconds to find a narrower path.
_SOON_S = 55.0 * SLOWNESS


@dataclass
class Scene:
    """A source pod and a target pod. `afterwards` undoes what a fault changes outside of them."""

    lab: Lab
    source: Pod
    target: Pod
    afterwards: contextlib.ExitStack
    # Both ends as the question names them. A fault may replace them.
    words: tuple[str, str]
    port: int = PORT
    programs: list[subprocess.Popen[str]] = field(default_factory=list)
    protocol: str = "TCP"
    # Small packets are not enough.
    is_large: bool = False
    # Ask with `--live`.
    is_live: bool = False
    # False: ask without capabilities, as in the container `weave`.
    has_rights: bool = True
    # The pods are no longer as they were.
    is_spoiled: bool = False
    # A node was not as it should be.
    has_disturbed: bool = False

    @property
    def near(self) -> Node:
        """The node of the source."""
        return self.lab.node(self.source.node.name)

    @property
    def far(self) -> Node:
        """The node of the target."""
        return self.lab.node(self.target.node.name)

    def run(self, where: Node | Pod, script: str, *, undo: str = "") -> None:
        """Runs a shell script, and `undo` after the test."""
        if isinstance(where, Pod):
            self.is_spoiled = True
        else:
            self.has_disturbed = True
        if undo:
            self.afterwards.callback(where.exec, ["sh", "-c", undo])
        done = where.exec(["sh", "-ec", script])
        assert done.returncode == 0, done.stderr

    def listen(
        self, address: str = "0.0.0.0", *, port: int = PORT, kind: str = "TCP", backlog: int = 500
    ) -> None:
        """Starts a program in the target. It never accepts a connection itself."""
        self._start(self.target.enter(), address, port, kind, backlog)

    def use_udp(self) -> None:
        """Replaces the program by one that answers datagrams, and asks for it."""
        self.silence()
        self.listen(kind="UDP")
        self.protocol = "UDP"
        wait_until(self.connects)

    def use_ipv6(self) -> None:
        """Replaces the program by one for IPv6, and asks for that address."""
        self.silence()
        self.listen("::")
        self.words = (self.words[0], self.target.addresses[1])

    def listen_on_node(self, port: int) -> None:
        """Starts a program on the node of the source, and asks for it."""
        self._start(self.near.enter(), "0.0.0.0", port, "TCP", 500)
        self.words, self.port = (self.words[0], self.near.address), port
        wait_until(self.connects)

    def _start(self, enter: list[str], *arguments: object) -> None:
        command = [*enter, sys.executable, "-ISc", _LISTEN, *map(str, arguments)]
        program = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        self.programs.append(program)
        assert program.stdout is not None
        assert program.stdout.readline() == "listening\n"

    def hold_connection(self) -> None:
        """Starts a program in the source that stays connected to the target."""
        hold = f"{_CONNECT}; echo connected; read"
        command = [*self.source.enter(), "bash", "-c", hold, self.target.address, str(self.port)]
        program = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        self.programs.append(program)
        assert program.stdout is not None
        assert program.stdout.readline() == "connected\n"

    def silence(self) -> None:
        """Ends all programs in the target."""
        for program in self.programs:
            program.kill()
            program.communicate()
        self.programs.clear()

    def connects(self) -> bool:
        """Whether the target answers a TCP connection or a datagram of the source."""
        origin = self.near if self.words[0] == self.near.name else self.source
        address = self.target.address if "/" in self.words[1] else self.words[1]
        script = _LARGE if self.is_large else _SCRIPTS[self.protocol]
        command = ["timeout", _ANSWER_S, "bash", "-c", script, address, str(self.port)]
        return origin.exec(command).returncode == 0

    def why(self, node: Node, port: str | None = None) -> tuple[int, str]:
        """The exit status and the output of `weave why` on a node."""
        options = ["--live"] if self.is_live and port is None else []
        known = "" if self.protocol == "ICMP" else f"{self.port}/{self.protocol}"
        asked = known if port is None else port
        rights = [] if self.has_rights else _WITHOUT_RIGHTS
        command = [*rights, "weave", "why", *options, *self.words, asked]
        done = node.exec(command)
        assert "Traceback" not in done.stderr, done.stderr
        return done.returncode, done.stdout + done.stderr

    def why_names(self, node: Node, blame: str, after: str = "") -> tuple[int, str]:
        """The first answer with `blame` behind the words `after`, or the last answer.

        Services notice the beginning and the end of some faults late.
        """
        end = time.monotonic() + _SOON_S
        while True:
            status, text = self.why(node)
            if (after in text and blame in text[text.index(after) :]) or time.monotonic() > end:
                return status, text
            time.sleep(0.1)

    def request(self, method: str, path: str, item: dict[str, Any] | None = None) -> None:
        """Changes an object in the API server."""
        request(self.near, method, path, item)

    def apply_policy(self, spec: dict[str, Any], *, is_for_all: bool = False) -> None:
        """Adds a NetworkPolicy, or a ClusterNetworkPolicy. It is deleted after the test."""
        folder = _CLUSTER_POLICIES if is_for_all else _POLICIES
        metadata = {"name": "a-policy"} | ({} if is_for_all else {"namespace": "default"})
        self.request("POST", folder, {"metadata": metadata, "spec": spec})
        self.afterwards.callback(self.request, "DELETE", f"{folder}/a-policy")


def request(node: Node, method: str, path: str, item: dict[str, Any] | None = None) -> None:
    """One request to the lab's API server."""
    token = ["-H", "Authorization: Bearer a-token"]
    command = ["curl", "-sSkf", "-X", method, *token, *(["-d", "@-"] if item else [])]
    done = node.exec([*command, f"{_API}{path}"], stdin=json.dumps(item) if item else None)
    assert done.returncode == 0, done.stderr


@contextlib.contextmanager
def lab_with_npc(spec: LabSpec, prepare=lambda _: None) -> Iterator[Lab]:
    """A lab that enforces network policies. Its API server has the namespace `default`."""
    with Lab.create(spec) as made:
        prepare(made)
        launch_npc(made)
        made.start()
        yield made


def launch_npc(lab: Lab) -> None:
    """Prepares the API server, and starts npc on each node without waiting."""
    request(lab.node("n1"), "POST", "/api/v1/namespaces", {"metadata": {"name": "default"}})
    # So the API server has ClusterNetworkPolicy.
    request(lab.node("n1"), "POST", _GROUP, {"metadata": {"name": "v1alpha2"}})
    for node in lab.nodes():
        node.launch("npc")


class Stage:
    """Gives each test two pods. Pods that a test has not changed serve the next one, too."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self._numbers = count(1)
        self._unchanged: dict[str, tuple[Pod, Pod]] = {}

    @contextlib.contextmanager
    def scene(self, target_node: str) -> Iterator[Scene]:
        """Both pods, with a program that listens in the target."""
        node = "n1" if target_node == OUTSIDE else target_node
        is_known = node in self._unchanged
        source, target = self._unchanged.pop(node) if is_known else self._add(node)
        with contextlib.ExitStack() as afterwards:
            made = Scene(self.lab, source, target, afterwards, (_name(source), target.address))
            if target_node == OUTSIDE:
                made.words, made.port = (_name(source), OUTSIDE), OUTSIDE_PORT
            afterwards.callback(made.silence)
            made.listen()
            yield made
        if made.is_spoiled:
            return
        self._unchanged[node] = source, target
        if made.has_disturbed:
            # The next test must not see a fault that the services still remember.
            wait_until(lambda: "STOP" not in made.why(made.near, "")[1], 60 * SLOWNESS)

    def _add(self, node: str) -> tuple[Pod, Pod]:
        number = next(self._numbers)
        return (
            add_pod(self.lab.node("n1"), f"web-{number}", "web"),
            add_pod(self.lab.node(node), f"db-{number}", "db"),
        )


def _name(pod: Pod) -> str:
    return f"default/{pod.name}"


def add_pod(node: Node, name: str, app: str) -> Pod:
    """A pod with this label, also as an object of the API server."""
    metadata = {"namespace": "default", "name": name, "uid": f"uid-{name}", "labels": {"app": app}}
    item = {"metadata": metadata, "spec": {"nodeName": node.name, "containers": [{}]}}
    request(node, "POST", "/api/v1/namespaces/default/pods", item)
    # A fault of the test before may have kept the node from being ready.
    node.wait_ready(READY_TIMEOUT_S * SLOWNESS)
    pod = node.add_pod(name, f"uid-{name}")
    # As container runtimes do.
    assert pod.exec(["ip", "link", "set", "lo", "up"]).returncode == 0
    return pod
