"""Two pods on each node, with Services and a policy, and steady traffic between all of them.

A `guarded` pod accepts only guarded pods, and may send only to the first port.
The nodes call the `open` pods, also at a NodePort and a host port.
"""

import ctypes
import errno
import json
import socket
import subprocess
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from itertools import pairwise, permutations
from pathlib import Path

from tests.k8s import workload
from tests.waiting import wait_until

ROLES = ("open", "guarded")
PORTS = (8080, 8081)
_HOST_PORT = 18080
_PAYLOAD = b"x" * 20_000 + b"\n"
_LIBC = ctypes.CDLL(None)
# Answers each line with the address of the client and that line.
_SERVER = f"""
import socketserver, threading
class Echo(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            self.wfile.write(self.client_address[0].encode() + b" " + line)
socketserver.TCPServer.request_queue_size = 128
for port in {PORTS}:
    threading.Thread(target=socketserver.ThreadingTCPServer(("", port), Echo).serve_forever).start()
"""


@dataclass(frozen=True)
class Pod:
    node: str
    role: str
    address: str
    service: str
    netns: Path
    node_port: int = 0

    def __str__(self):
        return f"{self.role}-{self.node} ({self.address})"


@dataclass(frozen=True)
class Call:
    client: Pod
    server: Pod
    address: str
    port: int
    may_be_rejected: bool = field(default=False, compare=False)

    @property
    def is_allowed(self):
        if self.client.role == "guarded":
            return self.port == PORTS[0]
        return self.server.role == "open"

    def connect(self):
        """Leaves the thread in the namespace of the client."""
        with self.client.netns.open() as netns:
            assert _LIBC.setns(netns.fileno(), 0) == 0
        return socket.create_connection((self.address, self.port), 10 if self.is_allowed else 0.3)

    def talk(self, connection):
        connection.sendall(_PAYLOAD)
        with connection.makefile("rb") as lines:
            answer = lines.readline()
        source, _, echoed = answer.partition(b" ")
        is_true = self.client.role == "host" or source.decode() == self.client.address
        if echoed != _PAYLOAD or not is_true:
            raise ConnectionError(f"the answer begins with {answer[:20]}")

    def fault(self):
        try:
            with self.connect() as connection:
                if not self.is_allowed:
                    return f"{self}: passed"
                self.talk(connection)
        except OSError as error:
            # A blocked SYN leaves a conntrack entry. A later call from the same port follows its
            # DNAT, also to a pod that is gone.
            is_blocked = isinstance(error, TimeoutError) or error.errno == errno.EHOSTUNREACH
            is_blocked |= self.may_be_rejected and error.errno == errno.ECONNREFUSED
            if self.is_allowed or not is_blocked:
                return f"{self}: {error}"
        return ""

    def __str__(self):
        return f"{self.client} to {self.server} at {self.address}:{self.port}"


def create(cluster):
    guarded = {"matchLabels": {"role": "guarded"}}
    rules = {
        "podSelector": guarded,
        "ingress": [{"from": [{"podSelector": guarded}]}],
        "egress": [{"ports": [{"port": PORTS[0]}]}],
    }
    objects = [("networking.k8s.io/v1", "NetworkPolicy", "guarded", rules)]
    for number, role in enumerate(ROLES):
        for node in cluster.nodes:
            name = f"{role}-{node.name}"
            labels = {"app": name, "role": role}
            pod = workload.server_pod() | {"nodeSelector": {"kubernetes.io/hostname": node.name}}
            pod["containers"][0] |= {
                "command": ["python3", "-c", _SERVER],
                "ports": [{"containerPort": PORTS[0], "hostPort": _HOST_PORT + number}],
                "readinessProbe": {"tcpSocket": {"port": PORTS[1]}, "timeoutSeconds": 5},
            }
            template = {"metadata": {"labels": labels}, "spec": pod}
            spec = {"selector": {"matchLabels": labels}, "template": template}
            service = {"type": "NodePort", "selector": labels, "ports": [{"port": PORTS[0]}]}
            objects += [("apps/v1", "Deployment", name, spec), ("v1", "Service", name, service)]
    # A drain leaves the pods of a DaemonSet.
    idle, labels = workload.server_pod(), {"app": "logger"}
    idle["containers"][0]["command"] = ["sleep", "infinity"]
    template = {"metadata": {"labels": labels}, "spec": idle}
    spec = {"selector": {"matchLabels": labels}, "template": template}
    objects.append(("apps/v1", "DaemonSet", "logger", spec))
    for version, kind, name, spec in objects:
        item = {"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec}
        cluster.kubectl("apply", "-f", "-", stdin=json.dumps(item))


def find_pod(cluster, node, role):
    name = f"{role}-{node.name}"
    wait_until(lambda: workload.running(cluster, name), 180, state=lambda: name)
    (address,) = map(workload.address, workload.running(cluster, name))
    init = node.enter()[1].removeprefix("--target=")
    netns = Path(f"/proc/{init}/root{workload.netns_of(node, address)}")
    spec = cluster.get("service", name)["spec"]
    return Pod(node.name, role, address, spec["clusterIP"], netns, spec["ports"][0]["nodePort"])


class Traffic:
    """Each round makes all calls once, and uses one long connection for each allowed call."""

    def __init__(self, nodes):
        self._hosts = [
            Pod(n.name, "host", n.address, "", Path("/run/netns", n.netns)) for n in nodes
        ]
        # The stand-ins enforce no policy, so forbidden calls begin with our agents.
        self.has_policies = False
        # It rejects what we drop.
        self.has_kube_router = False
        self.counts = Counter()
        self.faults = []
        self.longest_s = 0.0
        self._pods = []
        self._long = {}
        self._rounds = 0
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._run)

    def __enter__(self):
        self._thread.start()
        return self

    def __exit__(self, *_):
        self._stopped.set()
        self._thread.join()
        self._close_all_but([])

    def add(self, pods):
        """New pods count once kube-proxy and the policies of all nodes know them."""
        calls = [c for c in self._calls([*self._pods, *pods]) if {c.client, c.server} & {*pods}]
        start = time.monotonic()
        wait_until(lambda: not _faults(Call.fault, calls), state=lambda: _faults(Call.fault, calls))
        print(f"all calls of the new pods were right after {time.monotonic() - start:.1f} s")
        self._pods = [*self._pods, *pods]
        self.verify()

    def remove(self, node):
        self._pods = [pod for pod in self._pods if pod.node != node.name]
        self.verify()

    def verify(self):
        """Waits for one whole round."""
        wanted = self._rounds + 2
        wait_until(lambda: self.faults or self._rounds >= wanted)
        assert not self.faults, "\n".join(self.faults[:40])

    def _calls(self, pods):
        calls = [
            Call(client, server, *target, self.has_kube_router)
            for client, server in permutations(pods, 2)
            for target in ((server.service, PORTS[0]), *((server.address, p) for p in PORTS))
        ]
        for server in (pod for pod in pods if pod.role == "open"):
            for host, other in pairwise([*self._hosts, self._hosts[0]]):
                calls.append(Call(host, server, server.address, PORTS[0]))
                calls.append(Call(host, server, other.address, server.node_port))
                if other.node == server.node:
                    calls.append(Call(host, server, other.address, _HOST_PORT))
        return [call for call in calls if call.is_allowed or self.has_policies]

    def _run(self):
        while not self._stopped.wait(0.1):
            calls = self._calls(self._pods)
            allowed = [call for call in calls if call.is_allowed]
            self._close_all_but(allowed)
            self.faults += _faults(self._use_short, calls) + _faults(self._use_long, allowed)
            self.counts.update(allowed=len(allowed), forbidden=len(calls) - len(allowed))
            self._rounds += 1

    def _use_short(self, call):
        fault = call.fault()
        return fault and "\n".join([fault, *self._tracked(call)])

    def _tracked(self, call):
        """Half-open conntrack entries show how far a lost connection came, and with which NAT."""
        listing = ["conntrack", "-L", "--reply-src", call.server.address]
        for host in self._hosts:
            command = ["nsenter", f"--net={host.netns}", *listing]
            table = subprocess.run(command, capture_output=True, text=True, check=False).stdout
            yield from (f"  {host.node}: {line}" for line in table.splitlines() if "SYN_" in line)

    def _use_long(self, call):
        try:
            if call not in self._long:
                self._long[call] = call.connect(), time.monotonic()
            connection, since = self._long[call]
            call.talk(connection)
        except OSError as error:
            return f"long connection {call}: {error}"
        self.longest_s = max(self.longest_s, time.monotonic() - since)
        return ""

    def _close_all_but(self, calls):
        for call in self._long.keys() - calls:
            self._long.pop(call)[0].close()


def _faults(attempt, calls):
    # The threads end here, so none keeps the namespace of a deleted pod.
    with ThreadPoolExecutor(16) as pool:
        return [f"{time.strftime('%T')} {each}" for each in pool.map(attempt, calls) if each]
