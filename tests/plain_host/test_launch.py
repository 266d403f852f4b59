"""`weave launch`, `stop` and `reset`, in the foreground and with Debian's systemd."""

import json
import re

import pytest

from tests.disturbances.programs import programs_in
from tests.kernel.namespaces import Netns
from tests.kernel.test_node_configuration import managed
from tests.plain_host.hosts import SECRET, connect, hosts
from tests.tiers import all_at_night
from weave_lab import engines
from weave_router.checks.manager_check import FILES

pytestmark = [pytest.mark.lab, pytest.mark.timeout(600)]

FOLDERS = "/var/lib/weave /run/weave /etc/systemd/system /etc/cni/net.d /opt/cni/bin"
STATE = f"find {FOLDERS} ! -type d | sort; ip -br link; ip route; ip rule; nft list tables"
PIDS = "systemctl show -p MainPID 'weave@*' | sort"
# Other labs have processes with the same names.
PGREP = "pgrep --ns $$ --nslist net"


def assert_secret_is_hidden(host):
    kept = json.loads(host.sh("cat /var/lib/weave/launch/variables-1.json"))
    assert kept["WEAVE_PASSWORD"] == SECRET
    assert f"WEAVE_PASSWORD={SECRET}\0" in host.sh(
        f"cat /proc/$({PGREP} -f weave_gossi[p])/environ"
    )
    assert "$ecret" not in host.sh(f"{PGREP} -a") + host.log()
    assert not host.run(f"find {FOLDERS} -type f -perm /044 | xargs grep -lF '$ecret'").stdout


def test_refused_launch_changes_nothing():
    with hosts("t-refused", 1) as (host,):
        before = host.sh(STATE)
        launch = "weave launch --foreground"
        wanted = "/etc/systemd/system/multi-user.target.wants"

        assert "add --foreground" in host.refused("weave launch")
        assert "easy to guess" in host.refused(f"{launch} --password short")
        assert "overlaps the route" in host.refused(
            f"ip route add 10.40.0.0/24 dev lo; trap 'ip route del 10.40.0.0/24' EXIT; {launch}"
        )
        for before_it in ("", "WEAVE_ENCRYPTION=off", "WEAVE_PASSWORD_FILE=/etc/secret"):
            assert "--open-mesh" in host.refused(f"{before_it} {launch} {host.address}")
        assert "Weave Net does not answer" in host.refused(f"{launch} --adopt")
        assert "apt-get install libnftables1" in host.refused(
            f"unshare -m sh -ec 'mount --bind /dev/null /usr/lib/*/libnftables.so.1; {launch}'"
        )
        assert host.sh(STATE) == before
        host.sh("install -D -o 56780 /dev/null /var/lib/weave/gossip/state")
        assert "the chart" in host.refused(launch)
        host.sh(f"install -D /dev/null {wanted}/weave-net@router.service")
        assert "disable --now weave-net@router.service" in host.refused(launch)


def test_first_host_creates_a_secret_and_says_how_the_next_one_joins():
    with hosts("t-first") as (one, other):
        for host in (one, other):
            host.launch()
        for host in (one, other):
            host.wait_for()
        (path,) = re.findall(r"cat (\S+) \| weave launch --password-file /dev/stdin", one.log())
        secret = one.sh(f"cat {path}")

        assert secret not in one.log() + one.sh(f"{PGREP} -a; weave status; weave report")
        assert one.sh(f"grep -rlF {secret} {FOLDERS} | xargs stat -c %a").split() == ["600"] * 2
        assert "wrong secret" in other.run(f"weave connect {one.address}").stderr

        other.sh(f"weave reset --force; [ ! -e {path} ]")
        one.sh("weave stop")
        one.launch()
        other.environment["SECRET"] = secret
        other.launch(f'--password-file /dev/stdin {one.address} <<<"$SECRET"')
        connect(one, other)
        assert one.sh(f"cat {path}") == secret


def first_warnings(host, peer, words=""):
    """Launches a host whose only peer is not launched. Returns the warnings of the command, and
    the lines of the services' log."""
    host.launch(f'--password "$SECRET" {words} {peer.address}')
    host.wait_for()
    lines = host.log().splitlines()
    assert "waiting for" in host.run("weave status").stdout
    host.sh("weave stop")
    assert host.launched.wait() == 0
    warnings = [line for line in lines if line.startswith("WARNING: ")]
    return "\n".join(warnings), "\n".join(line for line in lines if line not in warnings)


@pytest.mark.parametrize("manager", all_at_night(FILES, each_push=["systemd-networkd"]))
def test_launch_without_peers_names_a_network_manager_until_it_has_the_file(manager):
    (path, lines), daemon = FILES[manager], manager.removeprefix("systemd-")
    with (
        hosts("t-managed") as (host, peer),
        managed(Netns(host.node.layout.netns), daemon) as programs,
    ):
        for said in first_warnings(host, peer):
            assert all(each in said for each in (path, *lines, f"`systemctl restart {manager}`"))

        programs.write(path, "\n".join([*lines, programs.run(f"cat {path} || true")]))
        programs.restart(daemon)
        # dhcpcd leaves its routes, and the manual asks to remove them.
        host.sh("for each in vxlan-6784 vxlan6-6784; do ip route flush proto boot dev $each; done")

        warnings, log = first_warnings(host, peer)
        assert (warnings, path in log) == ("", False)


def test_launch_without_peers_names_the_filter_of_firewalld_only_where_it_matters():
    path, line = "/etc/firewalld/firewalld.conf", "IPv6_rpfilter=no"
    with (
        hosts("t-filtered") as (host, peer),
        programs_in(Netns(host.node.layout.netns)) as programs,
    ):
        programs.start("firewalld")
        host.environment["IPALLOC_RANGE"] = "10.32.0.0/12,fd00:32::/64"

        def is_named(**variables):
            host.environment |= variables
            said = first_warnings(host, peer)
            parts = path, line, "`systemctl restart firewalld`"
            (verdict,) = {part in each for part in parts for each in said}
            return verdict

        assert not is_named()
        assert not is_named(
            WEAVE_UNDERLAY_ADDRESS=host.node.layout.address6, WEAVE_ENCRYPTION="off"
        )
        assert is_named(WEAVE_ENCRYPTION="on")
        programs.run(f"sed -i 's/^IPv6_rpfilter=.*/{line}/' {path}")
        programs.restart("firewalld")
        assert not is_named()


@pytest.mark.nightly
def test_old_libnftables_is_refused():
    folder = engines._fetch("unpack-debian-packages", "bullseye", "libnftables1")
    with hosts("t-oldnft", 1) as (host,):
        before = host.sh(STATE)
        launch = f"LD_LIBRARY_PATH=$(echo {folder}/usr/lib/*-linux-gnu) weave launch --foreground"

        assert "needs 1.0.2 or later" in host.refused(launch)
        assert host.sh(STATE) == before


@pytest.mark.nightly
def test_launch_reports_refusals_and_a_reset_host_leaves():
    with hosts("t-unfit") as (one, other):
        one.launch('--password "$SECRET"')
        one.wait_for()
        one.sh("weave prime")
        right = f'{one.address} --password "$SECRET"'
        for words, reason in (
            (f'{one.address} --password "other $SECRET"', "wrong secret"),
            (f"{right} --ipalloc-range 10.2.0.0/16", "another address range"),
        ):
            other.launch(words)
            other.wait_for("has not joined")
            assert f"no link to {one.address}:6783: {reason}" in other.log()
            assert reason in other.sh("weave status | grep -m1 Problem:")
            other.sh("weave reset")
            assert "unreachable" not in one.sh("weave status peers")
        other.environment["WEAVE_ENCRYPTION"] = "off"
        other.launch(right)
        other.wait_for("encryption is `off` here, but `on` on")
        other.sh("weave prime; weave reset")
        one.until("! weave status peers | grep unreachable")
        assert "Problem" not in one.sh("weave status")

        # As from a file with the line ends of Windows.
        other.environment |= {"WEAVE_ENCRYPTION": "on\r", "WEAVE_DOCKER": "false\r"}
        other.environment["WEAVE_BASE_PORT"] = "6783\r"
        other.launch(right)
        other.wait_for()
        connect(one, other)


@pytest.mark.nightly
@pytest.mark.parametrize("port", [6783, 7000])
def test_life_in_the_foreground(port):
    with hosts(f"t-front{port}") as (one, other):
        before = one.sh(STATE), other.sh(STATE)
        one.launch(f'--port {port} --password "$SECRET" {other.address}')
        other.launch(f'--port {port} --password-file <(echo "$SECRET") {one.address}')
        ping = connect(one, other)
        one.wait_for()

        assert_secret_is_hidden(one)
        assert "already running" in one.refused("weave launch --foreground")
        one.sh(f"kill -9 $(pgrep -P {one.launched.pid} -f weave_ipam); weave prime")
        one.sh("weave stop; weave stop")
        assert one.launched.wait() == 0
        assert not one.run(f"{PGREP} python").stdout
        assert "needs `weave reset`" in one.refused("weave launch --foreground --port 7100")
        assert "--force" in other.refused("weave reset")

        one.launch()
        one.until(ping)
        one.launched.kill()
        one.until(f"! {PGREP} python")
        assert "handed over" in one.sh("weave reset")
        other.sh("weave reset --force")
        assert (one.sh(STATE), other.sh(STATE)) == before


@pytest.mark.nightly
def test_life_with_systemd():
    with hosts("t-units") as (one, other):
        before = one.sh(STATE)
        for host, peer in ((one, other), (other, one)):
            host.boot()
            host.sh(f'weave launch --password "$SECRET" {peer.address}')
        ping = connect(other, one)
        assert_secret_is_hidden(one)

        pids = one.sh(PIDS)
        one.sh(f'weave launch --password "$SECRET" {other.address}')
        assert "option mtu" in one.refused("weave launch --mtu 5")
        assert "needs `weave reset`" in one.refused("weave launch --ipalloc-range 10.2.0.0/16")
        assert "systemd units" in one.refused("weave launch --foreground")
        assert one.sh(PIDS) == pids
        one.sh("weave launch --nickname renamed")
        other.until(f"weave status peers | grep renamed; {ping}")
        # As after an upgrade.
        one.sh("rm /run/weave/launch/applied.json; weave launch")
        other.until(ping)
        one.sh("systemctl kill -s KILL weave@ipam; weave prime; weave stop")
        assert not one.run("pgrep python; find /etc/systemd/system -type l").stdout
        one.sh("weave launch")
        other.until(ping)

        one.boot()
        one.until("weave status connections | grep 'established encrypted'")
        one.sh("weave reset")
        assert one.sh(STATE) == before


@pytest.mark.nightly
@pytest.mark.parametrize("words", ["", "--open-mesh"])
def test_second_launch_and_boot_change_no_secret(words):
    with hosts("t-kept", 1) as (host,):
        host.boot()
        host.sh(f"weave launch {words}; weave prime")
        kept = host.sh("cat /var/lib/weave/launch/*")

        said = host.sh("weave launch")
        host.boot()

        host.until("weave prime; weave status | grep 'DataPath: ready'")
        assert ("any host can join" in said) is bool(words)
        assert ("mesh links are NOT encrypted" in host.sh("weave status")) is bool(words)
        assert host.sh("cat /var/lib/weave/launch/*") == kept


@pytest.mark.nightly
def test_service_that_cannot_start_is_named():
    with hosts("t-nostart", 1) as (host,):
        host.boot()
        host.sh("mkdir /run/weave/host; mount -t tmpfs -o nr_inodes=1 full /run/weave/host")

        assert "host did not start" in host.refused("weave launch --foreground")
        assert "weave@host.service did not start" in host.refused("weave launch")
        host.sh("umount /run/weave/host; weave reset --force; [ ! -e /var/lib/weave/launch ]")
