"""`weave launch --adopt` on hosts with the stand-in of Weave Net."""

import json
import shlex

import pytest

from tests.migration import stand_in
from tests.plain_host import old_router
from tests.plain_host.hosts import hosts
from weave_lab.engines import Docker, install_compose

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(900)]

ADOPT = '--adopt --password "$SECRET"'
CREATE = "docker network create -d weavemesh --ipam-driver weavemesh"
RUN, SLEEP = "docker run -d --stop-signal KILL", "busybox sleep 9999"
# The end of the first host's part of the old ring, where it looks for an address for itself.
LAST = "10.32.1.255"
COMPOSE = "docker-compose -p shop -f /run/old/shop.yml"
API = {"image": "busybox", "command": "sleep 9999", "stop_signal": "KILL", "restart": "always"}
OWN = {"driver": "weavemesh", "config": [{"subnet": "10.33.3.0/24"}]}
PROJECT = {
    "services": {"api": API | {"container_name": "api", "networks": ["back", "own"]}},
    "networks": {"back": {}, "own": {"driver": "weavemesh", "ipam": OWN}},
}


def old_network(host, index, everyone, subnet, owned=(), names=()):
    """Builds the devices, and puts the answers of the old router into /run/old."""
    peers = [each.address for each in everyone]
    agent = host.spawn(
        f"exec python {stand_in.__file__} weave --index {index} --peers {','.join(peers)}"
    )
    host.until("grep ready /run/launch.log")
    agent.terminate()
    agent.wait()
    entries = [
        {"Hostname": f"{name}.weave.local.", "ContainerID": owner, "Address": address}
        | {"Origin": "own", "Tombstone": 0}
        for name, owner, address in names
    ]
    report = {
        "Router": {"Name": "own", "Encryption": True, "Targets": [*{*peers} - {host.address}]},
        "IPAM": {
            "Range": "10.32.0.0/12",
            "DefaultSubnet": subnet,
            "Entries": [{"Token": f"10.32.{index}.0", "Size": 256, "Peer": "own"}],
        },
        "DNS": {"Domain": "weave.local.", "Address": "172.17.0.1:53", "Entries": entries},
    }
    owners = [("weave:expose", f"10.32.{index}.1/12"), *owned]
    addresses = {"owned": [{"containerid": name, "addrs": [each]} for name, each in owners]}
    for name, answer in (("report", report), ("ip", addresses)):
        host.sh(f"mkdir -p /run/old; echo {shlex.quote(json.dumps(answer))} >/run/old/{name}")


def plug(host, name, address):
    host.sh(f"""
        [ -e /run/netns/{name} ] || ip netns add {name}
        ip link add vethwepl{name} up master weave type veth peer name ethwe netns {name}
        ip -n {name} address add {address} dev ethwe
        ip -n {name} link set ethwe up""")


def test_addresses_survive_foreign_blocks_and_an_interruption():
    # Each host has one of the first addresses of both halves of the new ring.
    addresses = {"a": "10.32.0.1", "b": "10.40.0.1"}, {"a": "10.40.0.0", "b": "10.32.0.2"}
    with hosts("t-adopt") as both:
        one, other = both
        for index, host in enumerate(both):
            old_network(host, index + 1, both, "10.32.0.0/12")
            for name, address in addresses[index].items():
                plug(host, name, f"{address}/12")
            router = host.spawn("exec python -m http.server -d /run/old -b 127.0.0.1 6784")
            host.until("ss -ltn | grep :6784")
            plug(host, "odd", "192.0.2.9/24")
            assert "give --password" in host.refused("weave launch --foreground --adopt")
            assert "192.0.2.9/24" in host.refused(f"weave launch --foreground {ADOPT}")
            host.sh("ip link del vethweplodd; [ ! -e /var/lib/weave/launch ]")
            plug(host, "ends", f"10.33.0.{index + 1}/12")
            assert "now stop Weave Net" in host.refused(f"weave launch --foreground {ADOPT}")
            router.terminate()
            router.wait()
        one.until("ip netns exec a ping -c1 -W1 10.40.0.0")

        one.launch()
        one.wait_for("waiting for the other hosts")
        one.launched.kill()
        one.until("! pgrep --ns $$ --nslist net python")
        one.sh("ip netns del ends")
        one.launch(ADOPT)
        other.launch()

        for index, host in enumerate(both):
            host.wait_for()
            for name, address in addresses[index].items():
                assert f" {address}/" in host.sh(f"ip -n {name} -br address show ethwe")
                both[1 - index].until(f"ip netns exec a ping -c1 -W1 {address}")
            assert host.sh("weave expose").partition("/")[0] == f"10.32.{index + 1}.1"
            assert host.sh("ls /var/lib/weave/launch").split() == ["secret", "variables-1.json"]
            assert "WEAVE" not in host.sh("iptables-save")
            host.until("weave ipam check; weave verify")
        assert "gone: 10.33.0.1" in one.log()


def start_old_router(host):
    """The container `weave` holds a pipe. When it stops, the router behind the pipe ends."""
    host.sh("""
        mkfifo /run/old/pipe
        docker run -d --name weave --restart always --stop-signal KILL --network host \
            -v /run/old:/old busybox sh -c 'exec sleep 9999 >/old/pipe'""")
    host.spawn(f"python {old_router.__file__} & cat /run/old/pipe; kill -9 $!", "/run/old/log")
    host.until("ss -ltn | grep :6784")


def endpoint(host, name, network="weave"):
    return json.loads(host.sh(f"docker inspect {name}"))[0]["NetworkSettings"]["Networks"][network]


@pytest.mark.parametrize("release", ["bookworm", "forky"])
def test_containers_of_docker_keep_addresses_names_and_subnets(release):
    with hosts(f"t-adopt-{release[0]}", 1) as (host,):
        daemon = Docker(host.node, release)
        daemon.start()
        install_compose(host.node)
        attached = host.sh(f"{RUN} --name db --dns 172.17.0.1 {SLEEP}")
        names = [("sql", attached, "10.32.0.1"), ("printer", "weave:extern", "192.0.2.7")]
        old_network(host, 1, [host], "10.32.0.0/16", [(attached, "10.32.0.1/16")], names)
        host.sh("ip netns attach db $(docker inspect -f {{.State.Pid}} db)")
        for name, address in (("db", "10.32.0.1/16"), ("a", "10.33.1.1/24"), ("b", "10.33.1.2/24")):
            plug(host, name, address)
        start_old_router(host)
        host.sh(f"""
            ip netns del db
            {CREATE} --subnet 10.32.0.0/16 -o works.weave.multicast=true weave
            {CREATE} --subnet 10.33.2.0/24 --label team=red red
            {CREATE} --subnet 10.32.0.0/16 further
            {RUN} --name web --network weave --network-alias www --dns 172.17.0.1 -p 8080:80 \
                --restart always busybox httpd -f -h /bin
            {RUN} --name fixed --network further --ip 10.32.0.7 --restart unless-stopped {SLEEP}
            {RUN} --name red --network red --restart always {SLEEP}
            {RUN} --name stopped --network weave --ip {LAST} --network-alias late {SLEEP}
            {RUN} --name floating --network weave {SLEEP}
            docker stop stopped floating
            docker create --name new --network red {SLEEP}
            echo {shlex.quote(json.dumps(PROJECT))} >/run/old/shop.yml; {COMPOSE} up -d""")
        running = {"web": "weave", "fixed": "further", "red": "red", "api": "shop_own"}
        addresses = {name: endpoint(host, name, net)["IPAddress"] for name, net in running.items()}
        ids = host.sh("docker ps -aq")
        assert_refusals_change_nothing(host)

        host.launch(ADOPT)
        host.wait_for()

        def assert_all_answer():
            for name, network in running.items():
                host.until(f"ping -c1 -W1 {addresses[name]}")
                assert endpoint(host, name, network)["IPAddress"] == addresses[name]
            host.until("docker exec web ping -c1 -W1 printer.weave.local. | grep 192.0.2.7")
            host.until(f"docker exec fixed ping -c1 -W1 {addresses['web']}")
            host.until(f"docker exec web wget -qO/dev/null {host.address}:8080/sh")
            host.refused(f"docker exec web ping -c1 -W1 {addresses['red']}")

        assert "ERROR: " not in host.log(), host.log()
        assert_all_answer()
        host.until(f"docker exec db ping -c1 -W1 www.weave.local | grep 'from {addresses['web']}'")
        host.until("docker exec web ping -c1 -W1 sql.weave.local | grep 'from 10.32.0.1'")
        host.until("ip netns exec a ping -c1 -W1 10.33.1.2")
        host.refused("docker exec db ping -c1 -W1 10.33.1.2")
        assert host.sh("docker network inspect -f {{.Labels.team}} red") == "red"
        assert host.sh("docker inspect -f {{.HostConfig.RestartPolicy.Name}} weave") == "no"
        assert not endpoint(host, "floating")["IPAMConfig"]
        host.sh(f"docker start stopped floating new; {COMPOSE} up -d")
        host.until(f"docker exec floating ping -c1 -W1 late | grep 'from {LAST}'")
        host.until(f"docker exec new ping -c1 -W1 {addresses['red']}")
        assert host.sh("docker ps -aq") == ids
        assert host.sh("ls /var/lib/weave/launch") == "variables-1.json"
        daemon.stop()
        daemon.start()
        assert_all_answer()


def assert_refusals_change_nothing(host):
    launch = f"weave launch --foreground {ADOPT}"
    host.sh(f"""
        docker network create -d weavemesh --subnet 192.168.77.0/24 local
        {CREATE} --subnet 10.32.9.0/24 inside
        docker create --name byid --network $(docker network inspect -f {{{{.Id}}}} red) {SLEEP}
        {RUN} --name anyport --network weave -p 80 {SLEEP}""")
    said = host.refused(launch)
    assert all(each in said for each in ("k local", "k inside", "anyport", "byid")), said
    host.sh("docker rm -f anyport byid; docker network rm local inside")
    assert "--no-docker" in host.refused(f"{launch} --no-docker")
    assert "nothing was changed" in host.sh(f"{launch} --dry-run")
    host.sh("[ ! -e /var/lib/weave/launch ]; docker exec web ping -c1 -W1 10.32.0.7")


def test_nameless_namespace_is_told_from_one_with_the_same_interface_numbers():
    with hosts("t-adopt2", 1) as (host,):
        old_network(host, 1, [host], "10.32.0.0/12")
        router = host.spawn("exec python -m http.server -d /run/old -b 127.0.0.1 6784")
        host.boot()
        plug(host, "a", "10.32.0.1/12")
        (link,) = json.loads(host.sh("ip -n a -j link show ethwe"))
        pid = host.sh("nsenter --net=/run/netns/a sleep 999 >/dev/null 2>&1 & echo $!")
        host.until(f"grep sleep /proc/{pid}/comm; ss -ltn | grep :6784")
        host.sh(f"""
            ip netns del a; ip netns add alike
            ip -n alike link add x index {link["ifindex"]} type veth \
                peer name y index {link["link_index"]} netns $(ip netns add far; echo far)""")
        assert "now stop Weave Net" in host.refused(f"weave launch {ADOPT}")
        router.terminate()
        router.wait()

        host.sh("weave launch")

        assert " 10.32.0.1/" in host.sh(f"nsenter -n -t {pid} ip -br address show ethwe")
