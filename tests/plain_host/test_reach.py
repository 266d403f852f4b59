"""Who reaches whom after `weave launch`, with real engines. docs/security.md has the table."""

import json
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from scripts.release.versions import ROOT
from tests.plain_host.hosts import hosts
from tests.waiting import wait_until
from weave_lab import cgroups, layout
from weave_lab.command import check
from weave_lab.engines import Docker, install_podman

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(600)]

NAME = "t-reach"
RANGE = "10.32.0.0/12,fd00:32::/48"
DEFAULT_SUBNET = "10.32.0.0/16,fd00:32::/64"
LAN = f"{layout.UNDERLAY_IPV4}.{layout.WIRE_HOST}", f"{layout.UNDERLAY_IPV6}:{layout.WIRE_HOST}"
WEAVE, FAR, ISOLATED = "`weave`", "`weave` on the other host", "isolated subnet"
PUBLISHED = "published port on `weave`"
# Port 80 is never published.
SERVER = "sh -c 'for port in 80 81 82; do nc -ll -p $port -e true & done; wait'"
LISTEN = """
import signal, socket
server = socket.create_server(("", 80), family=socket.AF_INET6, dualstack_ipv6=True, backlog=4096)
signal.pause()
"""
# Prints which of the addresses accept a connection.
CONNECT = """
import json, socket, sys, time
tries = []
for address, port in json.loads(sys.argv[1]):
    tries.append(socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET))
    tries[-1].setblocking(False)
    tries[-1].connect_ex((address, port))
time.sleep(2)
print(json.dumps([each.getsockopt(6, socket.TCP_INFO, 1)[0] in (1, 8) for each in tries]))
"""


def documented():
    """The cells of the page, by client and target."""
    page = (ROOT / "docs/security.md").read_text()
    lines = page[page.index("| from | LAN |") :].partition("\n\n")[0].splitlines()
    (_, *targets), _, *rows = ([cell.strip() for cell in x.split("|")[1:-1]] for x in lines)
    return {
        (client, target): cell
        for client, *cells in rows
        for target, cell in zip(targets, cells, strict=True)
    }


class Scene:
    """Clients by the command that enters them, and targets by their addresses and port."""

    def __init__(self, one, other, engine):
        self.one, self.other, self.engine = one, other, engine
        wire = ["nsenter", f"--net={layout.NETNS_ROOT / layout.LabLayout(NAME).wire_netns}"]
        self.clients = {"LAN": wire, "host": one.node.enter(), "other host": other.node.enter()}
        own = one.address, one.node.layout.address6
        self.targets = {
            "LAN": (LAN, 80),
            "host": (own, 80),
            PUBLISHED: (own, 8081),
            "published port on a bridge": (own[:1], 9081),
            "port published at 127.0.0.1": (own[:1], 8082),
        }

    def add(self, host, place, network, options="", attach=""):
        """Starts a server with these options, and a client. Returns the id of the server."""
        server, entry = self._run(host, f"--network {network} {options}", attach)
        links = json.loads(check([*entry, "ip", "-j", "address"]))
        found = [a["local"] for x in links for a in x["addr_info"] if a["scope"] == "global"]
        assert found, f"the server in {place} has no address"
        self.targets[place] = found, 80
        _, self.clients[place] = self._run(host, f"--network {network}", attach)
        return server

    def _run(self, host, options, attach):
        parent = f"--cgroup-parent {cgroups.parent(host.node.layout.lab)}"
        common = f"-d --pull never --stop-signal KILL {parent * (self.engine == 'podman')}"
        id_ = host.sh(f"{self.engine} run {common} {options} busybox {SERVER}").split()[-1]
        fields = "{{.State.Pid}} {{.Name}}"
        pid, name = host.sh(f"{self.engine} inspect -f '{fields}' {id_}").split()
        if attach:
            host.sh(f"weave attach --interface eth0 {attach} {name.removeprefix('/')}")
        return id_, ["nsenter", f"--target={pid}", "--net"]

    def add_private_network(self, number):
        """With a name that does not show whose bridge it is."""
        name = f"shop{number}"
        named = {"docker": "-o com.docker.network.bridge.name", "podman": "--interface-name"}
        subnets = f"--subnet 172.30.{number}.0/24 --ipv6 --subnet fd00:30:{number}::/64"
        subnets += " --disable-dns" * (self.engine == "podman")
        self.one.sh(f"{self.engine} network create {named[self.engine]}={name} {subnets} {name}")
        self.add(self.one, "private network", name)

    def route_through_the_host(self):
        ipv4, ipv6 = self.targets["host"][0]
        bridges = self.targets["default bridge"][0][0], "172.30.0.0/16", "fd00:30::/32"
        for client, networks in (("LAN", (*RANGE.split(","), *bridges)), ("other host", bridges)):
            for network in networks:
                via = ipv6 if ":" in network else ipv4
                check([*self.clients[client], "ip", "route", "add", network, "via", via])

    def reached_by(self, client):
        """Whether each address of each target accepts a connection."""
        has_ipv6 = client != "default bridge"
        is_ours = client in (WEAVE, ISOLATED)
        asked = [
            (target, address, port)
            for target, (addresses, port) in self.targets.items()
            for address in addresses
            # Docker 20.10 neither filters nor masquerades IPv6 of its own networks.
            if ":" not in address
            or (has_ipv6 and (is_ours or target in (WEAVE, FAR, ISOLATED, PUBLISHED)))
        ]
        if client == "host":
            asked = [(t, "127.0.0.1" if port == 8082 else a, port) for t, a, port in asked]
        ends = json.dumps([each[1:] for each in asked])
        said = check([*self.clients[client], sys.executable, "-Sc", CONNECT, ends])
        return {(client, t, a): ok for (t, a, _), ok in zip(asked, json.loads(said), strict=True)}

    def assert_table(self, title, *, engine_allows):
        """One connection in any round counts. `engine_allows` is None if that is not known."""
        cells, reached = documented(), {}
        meaning = {"yes": True, "no": False, "engine": engine_allows}

        def is_complete():
            with ThreadPoolExecutor(len(self.clients)) as pool:
                for row in pool.map(self.reached_by, self.clients):
                    reached.update({key: ok or reached.get(key, False) for key, ok in row.items()})
            return all(ok for key, ok in reached.items() if meaning[cells[key[:2]]])

        def table():
            targets = list(dict.fromkeys(target for _, target in cells))
            rows = [["from", *targets]]
            for client in dict.fromkeys(client for client, _ in cells):
                found = (
                    {ok for key, ok in reached.items() if key[:2] == (client, t)} for t in targets
                )
                rows.append([client, *("/".join("yes" if ok else "no" for ok in x) for x in found)])
            return "\n".join([title, *(f"| {' | '.join(row)} |" for row in rows)])

        wait_until(is_complete, 40, state=table)
        print(table())
        assert {key[:2] for key in reached} == set(cells)
        assert [key for key, ok in reached.items() if ok and meaning[cells[key[:2]]] is False] == []


def start(host, peer, release, variables):
    """As at a boot: the host does not forward, and our services come before the engine."""
    host.environment |= variables
    host.sh("sysctl -qw net.ipv4.ip_forward=0 net.ipv6.conf.all.forwarding=0")
    if not release:
        install_podman(host.node)
    ranges = f"--ipalloc-range {RANGE} --ipalloc-default-subnet {DEFAULT_SUBNET}"
    host.launch(f"--open-mesh {ranges} {peer.address}")
    host.wait_for()
    host.until("weave prime; weave status | grep 'DataPath: ready'")
    host.until("grep 1 /proc/sys/net/ipv4/ip_forward")
    if release:
        Docker(host.node, release).start()
    host.until(f"{'docker' if release else 'podman'} network inspect weave")


@pytest.mark.parametrize(
    ("release", "variables"),
    [
        pytest.param("bookworm", {}, id="docker-20.10"),
        pytest.param(
            "forky", {"WEAVE_FAST_PATH": "auto"}, id="docker-28", marks=pytest.mark.nightly
        ),
        pytest.param("", {"WEAVE_DIRECT": "true"}, id="podman", marks=pytest.mark.nightly),
    ],
)
def test_who_reaches_whom_is_as_documented(release, variables):
    engine = "docker" if release else "podman"
    with hosts(NAME) as (one, other), ExitStack() as servers:
        with ThreadPoolExecutor() as pool:
            list(pool.map(start, (one, other), (other, one), [release] * 2, [variables] * 2))
        assert "no secret" in one.log().partition("weave-net is running")[2].splitlines()[0]
        scene = Scene(one, other, engine)
        for place in ("LAN", "host"):
            server = subprocess.Popen([*scene.clients[place], sys.executable, "-Sc", LISTEN])
            servers.enter_context(server)
            servers.callback(server.kill)
        scene.add(other, FAR, "weave")
        scene.add(one, WEAVE, "weave", "-p 8081:81 -p 127.0.0.1:8082:82")
        # The name of the next server is the beginning of this id.
        name = scene.add(one, "default bridge", "bridge", "-p 9081:81")[:10]
        subnets = "net:10.33.1.0/24 net:fd00:32:0:1::/64"
        scene.add(one, ISOLATED, "none", f"--name {name}", subnets)
        scene.add_private_network(1)
        scene.route_through_the_host()

        scene.assert_table(f"{engine} {release}", engine_allows=engine == "podman")
        why = one.run(f"weave why {scene.targets[WEAVE][0][0]} {name} 80").stdout
        assert "is in the isolated subnet 10.33.1.0/24, and " in why

        for host in (one, other):
            host.sh("weave stop; iptables -P FORWARD ACCEPT; ip6tables -P FORWARD ACCEPT")
        scene.add_private_network(2)
        scene.assert_table("stopped, with the policy ACCEPT", engine_allows=None)
    assert cgroups.members(NAME) == set()
