"""`weave launch --adopt` on hosts with the stand-in of Weave Net."""

import json
import shlex

import pytest

from tests.migration import stand_in
from tests.plain_host.hosts import hosts
from weave_lab.engines import Docker

pytestmark = [pytest.mark.lab, pytest.mark.nightly, pytest.mark.timeout(900)]

ADOPT = '--adopt --password "$SECRET"'


def old_network(host, index, everyone, subnet, owned=()):
    """Builds the devices, and puts the answers of the old router into /run/old."""
    peers = [each.address for each in everyone]
    agent = host.spawn(
        f"exec python {stand_in.__file__} weave --index {index} --peers {','.join(peers)}"
    )
    host.until("grep ready /run/launch.log")
    agent.terminate()
    agent.wait()
    report = {
        "Router": {"Name": "own", "Encryption": True, "Targets": [*{*peers} - {host.address}]},
        "IPAM": {
            "Range": "10.32.0.0/12",
            "DefaultSubnet": subnet,
            "Entries": [{"Token": f"10.32.{index}.0", "Size": 256, "Peer": "own"}],
        },
        "DNS": {"Domain": "weave.local.", "Address": "172.17.0.1:53"},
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
            assert host.sh("ls /var/lib/weave/launch") == "variables-1.json"
            assert "WEAVE" not in host.sh("iptables-save")
            host.until("weave ipam check; weave verify")
        assert "gone: 10.33.0.1" in one.log()


def test_containers_of_docker_keep_addresses_names_and_subnets():
    with hosts("t-adopt1", 1) as (host,):
        Docker(host.node).start()
        attached = host.sh("docker run -d --name db --dns 172.17.0.1 busybox sleep 999")
        old_network(host, 1, [host], "10.32.0.0/16", [(attached, "10.32.0.1/16")])
        host.sh("ip netns attach db $(docker inspect -f {{.State.Pid}} db)")
        for name, address in (("db", "10.32.0.1/16"), ("a", "10.33.1.1/24"), ("b", "10.33.1.2/24")):
            plug(host, name, address)
        # A bridge stands in for the network of the old plugin.
        host.sh("""
            ip netns del db
            docker network create --subnet 10.32.0.0/16 \
                -o com.docker.network.bridge.name=weave-plugin weave
            docker run -d --name web --network weave --ip 10.32.0.7 busybox sleep 999
            docker run -d --name weave --restart always --stop-signal KILL --network host \
                -v /run/old:/old busybox httpd -f -h /old -p 127.0.0.1:6784""")
        host.until("ss -ltn | grep :6784")

        host.launch(ADOPT)
        host.wait_for()

        assert "ERROR: " not in host.log(), host.log()
        host.until("docker exec db ping -c1 -W1 web.weave.local | grep 'from 10.32.0.7'")
        host.until("docker exec web ping -c1 -W1 10.32.0.1")
        host.until("ip netns exec a ping -c1 -W1 10.33.1.2")
        host.refused("docker exec db ping -c1 -W1 10.33.1.2")
        assert host.sh("docker inspect -f {{.HostConfig.RestartPolicy.Name}} weave") == "no"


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
