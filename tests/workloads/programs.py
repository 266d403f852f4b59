"""Workloads of real programs."""

import fcntl
import os
import re
import socket
import time
from pathlib import Path

from tests.waiting import wait_until
from tests.workloads import hosts
from tests.workloads.ends import PATIENCE_S
from tests.workloads.workloads import arriving, connect, talk, target, workload

_CURL = f"curl --silent --show-error --fail --globoff --noproxy * --connect-timeout {PATIENCE_S}"
# These are 60,000 fragments a second, if the machine is fast enough.
_FAST_UDP = "--udp --bitrate 700M"
_SYN = "tcp dport 80 tcp flags & (syn | ack) == syn"


# Calls


def _coturn(scene):
    first, second = scene.outside.address, hosts.SECOND_OUTSIDE[scene.version]
    scene.outside.start(
        f"turnserver -n -z --no-cli --no-tls --no-dtls -m 1 -L {first} -L {second} -E {first}"
        " --log-file stdout --pidfile pid --db db"
    )
    for address in (first, second):
        for port in (3478, 3479):
            scene.outside.wait_for(f"ss -Hlnu src {scene.outside.at(address).host}:{port}")


@workload(depends_on_host=True)
def stun(scene):
    _coturn(scene)
    said = scene.pod.run(f"turnutils_natdiscovery -m {scene.outside.address}")
    assert "Endpoint Independent Mapping" in said, said
    assert len(set(re.findall(r"(?:reflexive|Local) addr: .*:(\d+)", said))) == 1, said


@workload()
def turn(scene):
    _coturn(scene)
    options = f"-y -c -n 20 -z 5 {scene.pick('', '-x')}"
    with arriving(scene.outside, scene.pod, "udp sport 3478", at_least=40):
        scene.pod.run(f"turnutils_uclient {options} {scene.outside.address}")


@workload()
def sip(scene):
    """A server sends its own requests to port 5060, so that port must be kept."""
    scene.outside.start(f"sipp -sn uas -nostdin -i {scene.outside.address} -p 5060", port=5060)
    with arriving(scene.pod, scene.outside, "udp sport 5060 udp dport 5060"):
        own = f"-i {scene.pod.address} -p 5060"
        scene.pod.run(f"sipp -sn uac -nostdin {own} -m 3 -r 100 {scene.outside.host}:5060")


# Files


def _file(scene):
    content = os.urandom(300_000)
    (scene.folder / "file").write_bytes(content)
    return content


def _helper(scene, kind, protocol, port):
    scene.node.table(
        "inet helpers",
        f"""ct helper h {{ type "{kind}" protocol {protocol}; }}
        chain c {{ type filter hook prerouting priority 0; {protocol} dport {port} ct helper set "h"
        }}""",
    )


@workload("passive", "active")
def ftp(scene, mode):
    content = _file(scene)
    (scene.folder / "vsftpd.conf").write_text(
        f"{scene.pick('listen', 'listen_ipv6')}=YES\n{scene.pick('listen_ipv6', 'listen')}=NO\n"
        f"anon_root={scene.folder}\nrun_as_launching_user=YES\nseccomp_sandbox=NO\n"
        "anon_world_readable_only=NO\n"
    )
    scene.outside.start("vsftpd vsftpd.conf", port=21)
    if mode == "active":
        _helper(scene, "ftp", "tcp", 21)
    option = "--ftp-port -" if mode == "active" else "--ftp-pasv"
    scene.pod.run(f"{_CURL} {option} -o copy ftp://{scene.outside.host}/file")
    assert (scene.folder / "copy").read_bytes() == content


@workload()
def tftp(scene):
    """The server answers from another port."""
    content = _file(scene)
    _helper(scene, "tftp", "udp", 69)
    server = f"in.tftpd -L -p -u root -a {scene.outside.host}:69 -s {scene.folder}"
    scene.outside.start(server, port=69)
    scene.pod.run(f"{_CURL} --tftp-blksize 1200 -o copy tftp://{scene.outside.host}/file")
    assert (scene.folder / "copy").read_bytes() == content


def _certificate(scene):
    """Writes `key` and `certificate`, and returns the fingerprint."""
    scene.outside.run(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=workload"
        " -keyout key -out certificate"
    )
    said = scene.outside.run("openssl x509 -in certificate -noout -fingerprint -sha256")
    return said.partition("=")[2].strip()


@workload("outside", "far", depends_on_host=True)
def quic(scene, name):
    """The client moves to another source port in the middle of the download."""
    server, address = target(scene, name)
    content = _file(scene)
    _certificate(scene)
    (scene.folder / "copies").mkdir()
    server.start(f"gtlsserver -q -d . {address} 443 key certificate", port=443)
    scene.pod.run(
        "gtlsclient -q --exit-on-all-streams-close --download copies --change-local-addr 1ms"
        f" --handshake-timeout {PATIENCE_S}s {address} 443 https://workload/file"
    )
    assert (scene.folder / "copies/file").read_bytes() == content


# Many hosts


def _spare_neighbour_table(scene):
    """All namespaces share that table, which has 1,024 entries by default. So such workloads run
    one by one, and remove their entries."""
    fcntl.flock(scene.stack.enter_context(Path(__file__).open()), fcntl.LOCK_EX)  # noqa: SIM115
    for end, device in ((scene.node, scene.site.uplink), (scene.lan, "wire")):
        scene.stack.callback(end.ip, f"neighbour flush dev {device}")
    # weave-net counts the entries of the workload before this one for three seconds.
    wait_until(lambda: scene.node.run("nft list ruleset").count(" expires ") < 100, PATIENCE_S)


@workload("outside", "lan", depends_on_host=True)
def crawler(scene, name):
    server = getattr(scene, name)
    addresses = (hosts.WORLD if name == "outside" else hosts.NEIGHBOURS)[scene.version]
    _spare_neighbour_table(scene)
    (scene.folder / "nginx.conf").write_text(
        "daemon off; master_process off; pid pid; events { worker_connections 1000; } http {"
        " access_log off; server { listen 80; listen [::]:80; return 200 '$server_addr '; } }"
    )
    server.start(f"nginx -e stderr -p {scene.folder} -c nginx.conf", port=80)
    urls = " ".join(f"http://{server.at(each).host}/" for each in addresses)
    pod = scene.new_pod()
    with arriving(pod, server, _SYN, at_least=hosts.MANY):
        assert pod.run(f"{_CURL} --fail-early --rate 500/s {urls}").split() == addresses


@workload(depends_on_host=True)
def resolver(scene):
    """unbound asks another server for each name."""
    servers = hosts.WORLD[scene.version]
    _spare_neighbour_table(scene)
    (scene.folder / "unbound.conf").write_text(
        'server:\n username: ""\n chroot: ""\n directory: ""\n pidfile: ""\n use-syslog: no\n'
        ' module-config: "iterator"\n'
        + "".join(
            f"forward-zone:\n name: z{n}.example\n forward-addr: {server}\n"
            for n, server in enumerate(servers)
        )
    )
    (scene.folder / "names").write_text("".join(f"z{n}.example A\n" for n in range(hosts.MANY)))
    dnsmasq = "dnsmasq --no-daemon --conf-file=/dev/null --no-resolv --address=/example/192.0.2.1"
    scene.outside.start(dnsmasq, port=53)
    pod = scene.new_pod()
    pod.start("unbound -d -c unbound.conf", port=53)
    with arriving(
        pod,
        scene.outside,
        f"{scene.pick('ip daddr 198.18.0.0/16', 'ip6 daddr != ::1')} udp dport 53",
        at_least=hosts.MANY,
    ):
        said = pod.run(f"dnsperf -s 127.0.0.1 -d names -n 1 -Q 500 -q 50 -t {PATIENCE_S}")
    assert f"NOERROR {hosts.MANY} " in said, said


# Other interfaces in a pod


@workload("split", "default")
def openvpn(scene, routes):
    """With `default`, the tunnel replaces the default route of the pod."""
    pod, server = scene.new_pod(), scene.outside
    common = (
        f"openvpn --dev tun7 --proto udp{scene.version} --cert certificate --key key"
        f" --peer-fingerprint {_certificate(scene)} --disable-dco"
    )

    def own(here, there):
        return (
            f"--ifconfig 172.30.0.{here} 172.30.0.{there}"
            f" --ifconfig-ipv6 fd30::{here}/64 fd30::{there}"
        )

    server.start(f"{common} {own(1, 2)} --tls-server --dh none --local {server.address}", port=1194)
    pod.start(f"{common} {own(2, 1)} --tls-client --nobind --remote {server.address}")
    pod.wait_for("ip -6 address show dev tun7 to fd30::2 -tentative")
    hidden = server.at(scene.pick("172.30.0.1", "fd30::1"))
    if routes == "default":
        hidden = server.at(hosts.SECOND_OUTSIDE[scene.version])
        (default,) = pod.space.ip_json(f"-{scene.version}", "route", "show", "default")
        pod.ip(
            f"route add {server.address} via {default['gateway']} dev eth0 onlink",
            f"route delete {scene.pick('0.0.0.0/0', '::/0')}",
            f"route add {scene.pick('0.0.0.0/0', '::/0')} dev tun7",
        )
        # The router repairs pods, and must have had the time to get it wrong.
        time.sleep(2)
    talk(*connect(pod.at(scene.pick("172.30.0.2", "fd30::2")), hidden))
    assert " dev tun7 " in pod.run(f"ip route get {hidden.address}")


# Idle connections


@workload("outside", "far", "service")
def idle_pool(scene, name):
    """A pooled connection to Redis goes on after conntrack has forgotten it."""
    server, address = target(scene, name)
    options = f"--bind {server.address} --protected-mode no --tcp-keepalive 0 --save ''"
    server.start(f"redis-server {options}", port=6379)
    pooled = scene.pod.socket(socket.SOCK_STREAM)
    pooled.connect((address, 6379))
    connection = f"state established src {server.host}:6379"
    for _ in range(2):
        pooled.sendall(b"PING\r\n")
        assert pooled.recv(100) == b"+PONG\r\n"
        # A delayed ACK would make a new entry.
        pooled.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)
        server.wait_for(f"sh -c 'ss -Hnti {connection} | grep -q unacked || echo idle'")
        scene.forget(scene.pod)


# Streams


def _datagrams(scene, client, name, size):
    server, address = target(scene, name)
    server.start(f"iperf3 --server --bind {server.address}", port=5201)
    with arriving(client, server, "udp dport 5201", share=0.95):
        client.run(f"iperf3 --client {address} --length {size} --bytes 80M {_FAST_UDP}")


@workload("outside", "far", "service")
def datagrams_60k(scene, name):
    _datagrams(scene, scene.new_pod(), name, 60_000)


@workload("outside", "far", "service")
def datagrams_8k(scene, name):
    _datagrams(scene, scene.new_pod(), name, 8000)


@workload()
def datagrams_from_outside(scene):
    pod = scene.new_pod()
    scene.outside.start(f"iperf3 --server --bind {scene.outside.address}", port=5201)
    with arriving(scene.outside, pod, "udp sport 5201", share=0.95):
        pod.run(f"iperf3 --client {scene.outside.address} -R --length 8000 --time 1 {_FAST_UDP}")


@workload("outside", "service")
def lossy_datagrams(scene, name):
    """More loss would soon fill the memory for fragments, on the bridge too."""
    pod = scene.new_pod()
    loss = "meta length > 1000 numgen inc mod 1001 == 1000 drop"
    pod.table(
        "netdev loss", f"chain c {{ type filter hook egress device eth0 priority 0; {loss}; }}"
    )
    _datagrams(scene, pod, name, 8000)


@workload("outside", "far", "service", depends_on_host=True)
def bulk(scene, name):
    """The transfer lasts for several leases of the fast path."""
    server, address = target(scene, name)
    server.start(f"iperf3 --server --bind {server.address}", port=5201)
    scene.pod.run(f"iperf3 --client {address} --bidir --bitrate 100M --bytes 8M")


# Diagnosis


@workload("udp", "icmp", "tcp")
def traceroute(scene, method):
    """The node, the router and the target answer."""
    for end in (scene.node, scene.lan, scene.outside):
        end.sysctl("ipv4.icmp_ratelimit=0", "ipv6.icmp.ratelimit=0")
    address = scene.outside.address
    said = scene.pod.run(f"traceroute -n -M {method} -q 1 -N 1 -m 3 -w {PATIENCE_S} {address}")
    assert "*" not in said, said
    assert said.splitlines()[-1].split()[:2] == ["3", address]


@workload("outside", "near", "far", "node", "other_node", depends_on_host=True)
def ping(scene, name):
    """The first large packets may only find the MTU of the path."""
    address = getattr(scene, name).address
    sizes = [f"-s {size}" for size in (56, 1472, 9000, 65000)]
    for options in sizes + scene.pick(["-R", "-T tsonly"], []):
        command = f"ping -n -q -c 2 -i 0.02 -w {PATIENCE_S} {options} {address}"
        # ping ends at the first ICMP error.
        scene.pod.wait_for(f"sh -c '{command} >/dev/null && echo answered'")


@workload(depends_on_host=True)
def path_mtu(scene):
    pod, narrow = scene.new_pod(), scene.outside.at(hosts.NARROW[scene.version])
    talk(*connect(pod, narrow))
    assert f"mtu {hosts.NARROW_MTU}" in pod.run(f"ip route get {narrow.address}")
