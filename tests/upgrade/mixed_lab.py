"""A lab of three nodes, each of which runs a release of its own."""

import contextlib
import json
import subprocess
from dataclasses import dataclass
from pathlib import Path

from tests.debian_kernel.underlay import ALL_UDP, counted, firewall
from tests.lab.encryption.encrypted_lab import router_of, wire
from tests.lab.kubernetes import FROM_WEB, Cluster
from tests.waiting import wait_until
from weave.router.v1 import router_pb2
from weave_lab import Lab, LabSpec
from weave_lab.command import check
from weave_lab.layout import UNDERLAY_IPV4, WIRE_HOST
from weave_lab.services import NPC, ROUTER_ID, SERVICES, SLEEVE_ID
from weave_runtime.testing import RedisServer

PATIENCE_S = 180
# In the namespace of the underlay.
_REDIS = f"{UNDERLAY_IPV4}.{WIRE_HOST}"
_SLEEVE_SOCKET = "/run/weave/sleeve/router.sock"


@dataclass(frozen=True)
class Scenario:
    # "vxlan" is unencrypted. "sleeve" and "tcp" are encrypted, and "tcp" has all UDP blocked.
    path: str
    store: str
    # Plain hosts have Coordination in Redis.
    kubernetes: bool = True
    policies: bool = True
    flow_cache: bool = False

    def __str__(self):
        return f"{self.path}-{self.store}"

    @property
    def encrypts(self):
        return self.path != "vxlan"


class MixedLab:
    def __init__(self, lab, scenario):
        self.lab = lab
        self.scenario = scenario
        self.nodes = lab.nodes()
        self.services = (*SERVICES, NPC) if scenario.policies else SERVICES
        self._sleeves = {}

    def run(self, release, nodes, **variables):
        """Replaces the agent of these nodes, and then sleeve, which has pods of its own."""
        environment = release.variables | variables
        is_restart = nodes[0].service_process("router") is not None
        for node in nodes:
            node.stop()
            node.stop("npc")
        for node in nodes:
            for service in self.services:
                node.launch(service.name, environment=environment, python=release.python)
            if is_restart:
                # Agents never start at the same moment, so the first one finds no other.
                self._wait_ready([node])
        if self.scenario.encrypts:
            for node in nodes:
                self._replace_sleeve(node, release)
        self._wait_ready(nodes)
        for node in nodes:
            self._wait_for_release(node, release)

    def add_pod(self, node, name, app):
        if self.scenario.policies:
            return Cluster(self.lab).add_pod(node.name, name, app)
        return node.add_pod(name)

    def state(self, node, client):
        """What a client of this release reads from the node."""
        program = Path(__file__).with_name("client.py")
        return json.loads(check([client.python, "-I", str(program), str(node.layout.run_dir)]))

    def status(self, node):
        with router_of(node) as router:
            return router.GetStatus(router_pb2.GetStatusRequest(), timeout=PATIENCE_S)

    def logs(self):
        for node in self.nodes:
            for path in sorted(node.layout.log_dir.iterdir()):
                for line in path.read_text(errors="replace").splitlines():
                    yield f"{node.name} {path.stem}: {line}"

    def close(self):
        for process in self._sleeves.values():
            process.kill()
            process.wait()

    def _wait_ready(self, nodes):
        for node in nodes:
            for service in self.services:
                node.wait_serving(service, PATIENCE_S)
            node.wait_ready(PATIENCE_S)

    def _replace_sleeve(self, node, release):
        if running := self._sleeves.get(node.name):
            # The sessions outlive sleeve only if it has handed them to the new router.
            wait_until(lambda: any(path.encrypted for path in self.status(node).paths), PATIENCE_S)
            # After SIGTERM it would stay for 30 s, and then end just as abruptly.
            running.kill()
            running.wait(PATIENCE_S)
        user = ["setpriv", f"--reuid={ROUTER_ID}", f"--regid={SLEEVE_ID}", "--clear-groups", "--"]
        program = [release.python, "-m", "weave_sleeve", _SLEEVE_SOCKET, release.packet_loops]
        with (node.layout.log_dir / "sleeve.log").open("a") as log:
            self._sleeves[node.name] = subprocess.Popen(
                [*node.enter(), *user, *program],
                stdout=log,
                stderr=log,
                env=node.environment(),
                start_new_session=True,
            )

    def _wait_for_release(self, node, release):
        """The services, the CNI executable and the loops of sleeve must be those of the release."""
        for service in self.services:
            command = Path(f"/proc/{node.service_process(service.name).pid}/cmdline").read_text()
            assert command.split("\0")[0] == release.python
        installed = node.layout.bin_dir / "weave-net"
        wait_until(lambda: installed.read_bytes() == release.executable.read_bytes())
        if sleeve := self._sleeves.get(node.name):
            maps = Path(f"/proc/{sleeve.pid}/maps")
            wait_until(lambda: str(release.packet_loops) in maps.read_text())


@contextlib.contextmanager
def mixed_lab(name, scenario):
    """The nodes with their API server, Redis and firewall. No service runs yet."""
    spec = LabSpec(
        name=name,
        address_range="10.32.0.0/12,fd00:32::/32",
        host="kubernetes" if scenario.kubernetes else "",
        environment=_variables(scenario),
    )
    with Lab.create(spec) as lab, contextlib.ExitStack() as stack:
        if scenario.store == "redis":
            redis = RedisServer(lab.layout.disk_dir)
            settings = {"bind": _REDIS, "port": "6379", "protected-mode": "no"}
            wire(lab).call(lambda: redis.start(**settings))
            stack.callback(redis.kill)
        if scenario.policies:
            Cluster(lab).request("POST", "/api/v1/namespaces", {"metadata": {"name": "default"}})
            Cluster(lab).put_policy("only-web", FROM_WEB)
        if scenario.encrypts:
            stack.enter_context(counted(wire(lab)))
            # The machine may allow only root to open it.
            tun = "mknod -m 666 /run/tun c 10 200 && mount --bind /run/tun /dev/net/tun"
            for node in lab.nodes():
                check([*node.enter(), "sh", "-c", tun])
        if scenario.path == "tcp":
            stack.enter_context(firewall(wire(lab), ALL_UDP))
        made = stack.enter_context(contextlib.closing(MixedLab(lab, scenario)))
        # pytest shows them after a failure.
        stack.callback(lambda: print(*made.logs(), sep="\n"))
        yield made


def _variables(scenario):
    redis_url = f"redis://{_REDIS}:6379"
    variables = {}
    if scenario.store == "redis":
        variables["WEAVE_STORE_URL"] = redis_url
    if not scenario.kubernetes:
        variables |= {"WEAVE_COORDINATION": redis_url, "IPALLOC_INIT": "coordination"}
    if scenario.policies:
        variables |= {"EXPECT_NPC": "true", "WEAVE_POD_SOURCE": "mesh"}
    if scenario.flow_cache:
        variables |= {"WEAVE_FAST_PATH": "auto", "WEAVE_FAST_PATH_DELAY": "1s"}
    if scenario.encrypts:
        variables |= {
            "WEAVE_PASSWORD": "the secret of the upgrade test",
            "WEAVE_ENCRYPTION": "on",
            "WEAVE_SLEEVE_SOCKET": _SLEEVE_SOCKET,
        }
    return variables
