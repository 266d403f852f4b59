"""Names with Compose, private networks and podman. n1 has Docker 20.10, and n2 Docker 28."""

from __future__ import annotations

import json
import subprocess
from ipaddress import ip_address

import pytest

from tests.lab.containers.plain_hosts import (
    Container,
    dig,
    lookup,
    plain_hosts,
    resolved,
    succeeds_soon,
)
from tests.waiting import wait_until
from weave_lab import cgroups, engines
from weave_lab.engines import Docker, install_compose, install_podman, shell
from weave_lab.errors import LabError

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.nightly, pytest.mark.timeout(600)]

RELEASES = {"n1": "bookworm", "n2": "forky"}
LAN = {"db.corp.example": "192.0.2.5", "printer": "192.0.2.7", "www.example.com": "192.0.2.8"}
DNSMASQ = "dnsmasq -k -C /dev/null --pid-file= --no-resolv --no-hosts --bind-interfaces --local=/#/"
WEAVE = {"name": "weave", "external": True}


@pytest.fixture(scope="module")
def nodes():
    with plain_hosts("t-projects") as lab:
        servers = []
        for node in lab.nodes():
            Docker(node, RELEASES[node.name]).start()
            install_compose(node)
            # The host's name server, and another one.
            for address, names in (("127.0.0.1", LAN), (node.address, {"chosen": "192.0.2.9"})):
                records = [f"--host-record={name},{value}" for name, value in names.items()]
                command = [*node.enter(), *DNSMASQ.split(), f"--listen-address={address}", *records]
                servers.append(subprocess.Popen(command))
            succeeds_soon(node, "docker network inspect weave")
        yield lab.nodes()
        for node in lab.nodes():
            Docker(node).stop()
    for server in servers:
        server.wait(30)


@pytest.fixture
def hosts(nodes):
    yield nodes
    for node in nodes:
        shell(node, "docker ps -aq | xargs -r docker rm -f")
        shell(
            node, "docker network ls -qf type=custom -f driver=bridge | xargs -r docker network rm"
        )


@pytest.fixture(params=RELEASES.values())
def near_and_far(hosts, request):
    return hosts if request.param == "bookworm" else hosts[::-1]


def service(word, *networks, **more):
    """It says a word at port 80."""
    return {
        "image": "busybox",
        "command": f"nc -ll -p 80 -e echo {word}",
        "stop_signal": "KILL",
        "dns": "169.254.1.1",
        "networks": list(networks),
    } | more


def up(node, project, services, weave=WEAVE):
    file = {"services": services, "networks": {"weave": weave, "back": {"internal": True}}}
    shell(node, f"docker-compose -p {project} -f - up -d", json.dumps(file))


def run(node, name, options, engine="docker"):
    own = "" if engine == "docker" else f"--cgroup-parent {cgroups.parent(node.layout.lab)}"
    common = f"-d --pull never --stop-signal KILL --name {name} {own}"
    shell(node, f"{engine} run {common} {options} busybox nc -ll -p 80 -e echo {name}")
    return Container(node, name, engine)


def word(client, name):
    """What the server with this name says. The container's own resolver looks it up."""
    done = client.node.exec([client.engine, "exec", client.name, "nc", "-w", "5", name, "80"])
    return done.stdout.strip() or ("no name" if "bad address" in done.stderr else done.stderr)


def wait_for_word(client, name, expected):
    wait_until(lambda: word(client, name) == expected, state=lambda: word(client, name))


def test_service_of_a_project_never_leads_into_another(near_and_far):
    near, far = near_and_far
    shared = {"db": service("prod", "weave"), "cache": service("shared", "weave")}
    up(far, "prod", shared | {"queue": service("prod", "weave")})
    up(far, "staging", {"queue": service("staging", "back")})
    app = service("app", "back", "weave", dns_search="weave.local")
    up(near, "staging", {"app": app, "db": service("staging", "back")})
    client = Container(near, "staging-app-1")
    wait_for_word(client, "cache", "shared")
    assert word(client, "db") == "staging"

    def assert_no_stranger():
        for name in ("db", "db.weave.local", "queue", "queue.weave.local"):
            assert dig(client, name) == "NXDOMAIN"
        assert word(client, "db") == "no name"

    shell(near, "docker stop staging-db-1")
    assert_no_stranger()
    # The first lookup of a new container.
    labelled = "--label com.docker.compose.project=staging --network weave --dns 169.254.1.1"
    first = shell(near, f"docker run --rm {labelled} busybox sh -c 'nc db 80; nc cache 80' 2>&1")
    assert sorted(first.splitlines()) == ["nc: bad address 'db'", "shared"]
    shell(far, "docker rm -f staging-queue-1")
    near.kill("host")
    near.start("host")
    wait_for_word(client, "cache", "shared")
    assert_no_stranger()
    assert word(client, "prod-db-1") == "prod"


def test_project_is_known_while_dockerd_is_down(hosts):
    near, far = hosts
    Docker(near).stop()
    Docker(near).start("--live-restore")
    up(far, "prod", {"db": service("prod", "weave"), "cache": service("shared", "weave")})
    up(near, "staging", {"app": service("app", "back", "weave"), "db": service("staging", "back")})
    wait_for_word(Container(near, "staging-app-1"), "cache", "shared")
    enter = Container(near, "staging-app-1").enter()
    client = type("Entered", (Container,), {"enter": lambda _: enter})(near, "")

    Docker(near).stop()
    try:
        near.kill("host")
        near.start("host")
        wait_until(lambda: dig(client, "cache") == f"NOERROR {resolved(near, 'cache')[0]}")
        assert dig(client, "db") == "NXDOMAIN"
    finally:
        Docker(near).start("--live-restore")


def test_stranger_on_the_same_host_is_reported(hosts):
    n1, _ = hosts
    up(n1, "prod", {"db": service("prod", "weave")})
    up(n1, "staging", {"app": service("app", "back", "weave"), "db": service("staging", "back")})

    succeeds_soon(n1, "weave status dns 2>&1 | grep '`db` for staging-app-1 to prod-db-1'")
    assert word(Container(n1, "staging-app-1"), "db.weave.local") == "no name"


def test_names_that_docker_knows_resolve_on_the_other_host(near_and_far):
    near, far = near_and_far
    aliases = "--network-alias api.shop.internal --network-alias www.example.com"
    run(far, "api", f"--network weave --hostname rabbit1 --network-alias a-longer-name {aliases}")
    client = run(near, "client", "--network weave --dns 169.254.1.1")

    for name in ("api", "api.shop.internal", "rabbit1", shell(far, "docker ps -q"), "api.weave"):
        wait_for_word(client, name, "api")
    assert dig(client, "www.example.com") == "NOERROR 192.0.2.8"
    assert dig(client, "printer") == "NOERROR 192.0.2.7"
    for address in resolved(near, "api"):
        assert dig(client, ip_address(address).reverse_pointer, "PTR") == "NOERROR api.weave.local."


def test_container_hides_no_name_of_the_lan_from_a_bridge(hosts):
    n1, n2 = hosts
    run(n2, "printer", "--network weave")
    address = resolved(n1, "printer")[0]
    client = run(n1, "client", "--dns 169.254.1.1")

    assert dig(client, "printer") == "NOERROR 192.0.2.7"
    assert dig(client, "printer.weave.local") == f"NOERROR {address}"


@pytest.mark.parametrize("kind", ["", "--internal"], ids=["bridge", "internal"])
def test_names_work_in_either_order_of_the_networks(near_and_far, kind):
    near, far = near_and_far
    shell(near, f"docker network create {kind} back")
    run(far, "web", "--network weave")
    run(near, "db", "--network back")

    for first, second in (("back", "weave"), ("weave", "back")):
        client = run(near, first, f"--network {first} --dns 169.254.1.1")
        shell(near, f"docker network connect {second} {first}")
        for _ in range(2):
            wait_for_word(client, "web", "web")
            assert word(client, "db") == "db"
            shell(near, f"docker restart {first}")


def test_commands_use_each_value_or_refuse(hosts):
    n1, _ = hosts
    run(n1, "web", "--network weave")
    ipv4, ipv6 = resolved(n1, "web")

    shell(n1, "weave dns-add 192.0.2.8 -h one -h two; weave dns-add web -h shop")
    assert lookup(n1, "one") == lookup(n1, "two") == ["192.0.2.8"]
    shell(n1, f"weave dns-remove -h shop -h one -h two; weave dns-remove {ipv4}")
    for words, reason in {
        "dns-remove -h nosuch": "has no name nosuch",
        "dns-remove 192.0.2.8": "has no name of 192.0.2.8",
        "dns-remove web -h ''": "is empty",
        "dns-add 192.0.2.8 -h three -h example.com": "done only for three",
        "dns-remove 192.0.2.8 192.0.2.9 -h three": "has no name three of 192.0.2.9;",
    }.items():
        with pytest.raises(LabError, match=reason):
            shell(n1, f"weave {words}")

    assert lookup(n1, "") == [ipv6]


@pytest.fixture
def podman(hosts):
    node = hosts[0]
    if node.exec(["sh", "-c", "podman network exists back"]).returncode:
        install_podman(node)
        root = engines._fetch("unpack-debian-packages", "trixie", "aardvark-dns")
        helpers = f's,^helper_binaries_dir = .,&"{root}/usr/lib/podman"\\, ,'
        shell(node, f"sed -i '{helpers}' /etc/containers/containers.conf")
        shell(node, "podman network create --ipv6 back")
    succeeds_soon(node, "podman network exists weave")
    yield node
    shell(node, "podman rm -af")


def test_podman_container_has_the_names_of_both_networks(hosts, podman):
    run(hosts[1], "web", "--network weave")
    run(hosts[1], "stranger", "--network weave --network-alias db")
    run(podman, "db", "--network back", "podman")
    resolved(podman, "db")
    parent, raw = cgroups.parent(podman.layout.lab), "--cap-add NET_RAW"
    both = f"podman run --rm --cgroup-parent {parent} --network weave --network back"

    for _ in range(6):
        assert (
            shell(podman, f"{both} {raw} busybox sh -ec 'ping -4 -c1 web >&2; nc -w5 db 80'")
            == "db"
        )
    for first, second in (("weave", "back"), ("back", "weave")):
        client = run(podman, first, f"--network {first} {raw}", "podman")
        shell(podman, f"podman network connect {second} {first}")
        succeeds_soon(podman, f"podman exec {first} ping -4 -c1 web")
        assert word(client, "db") == "db"
    shell(podman, "podman network disconnect weave back")
    assert word(client, "db") == "db"
    podman.stop("host")
    try:
        assert word(Container(podman, "weave", "podman"), "db") == "db"
    finally:
        podman.start("host")


def test_podman_container_has_its_name_server_and_its_project(hosts, podman):
    run(hosts[1], "web", "--network weave --network-alias db")
    project = "--label com.docker.compose.project=staging"
    shell(podman, f"podman create {project} --label com.docker.compose.service=db busybox")
    client = run(podman, "client", f"--network weave --dns {podman.address} {project}", "podman")

    assert dig(client, "chosen") == "NOERROR 192.0.2.9"
    wait_for_word(client, "web", "web")
    assert word(client, "db") == "no name"
