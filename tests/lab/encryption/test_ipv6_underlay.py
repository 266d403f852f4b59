"""Encrypted tunnels on an IPv6 underlay, beside the reverse path filter of the real firewalld."""

from contextlib import contextmanager

import pytest

from tests.disturbances.programs import programs_in
from tests.lab.encryption import encrypted_lab
from tests.lab.spaces import host
from tests.waiting import wait_until

pytestmark = [pytest.mark.lab, pytest.mark.timeout(300)]

RANGES = "10.32.0.0/12", "fd00:32::/64"
REMEDY = "IPv6_rpfilter=no"
DROPS = "refuses the decrypted packets"


@pytest.fixture
def site():
    with beside_firewalld(2, encrypted_lab.is_encrypted) as made:
        yield made


@contextmanager
def beside_firewalld(nodes, is_settled, **variables):
    """n2 has firewalld with open ports and trusted pod CIDRs."""
    variables["IPALLOC_RANGE"] = ",".join(RANGES)
    with encrypted_lab.unstarted_lab("t-underlay6", "a secret over IPv6", nodes, variables) as lab:
        for node in lab.nodes():
            node.launch(environment={"WEAVE_UNDERLAY_ADDRESS": node.layout.address6})
        encrypted_lab.start(*lab.nodes())
        pods = [node.add_pod("a") for node in lab.nodes()]
        encrypted_lab.wait(lab, is_settled)
        with programs_in(host(lab.node("n2"))) as programs:
            sources = "".join(f'<source address="{each}"/>' for each in RANGES)
            ports = '<port port="6783" protocol="tcp"/><port port="6783-6786" protocol="udp"/>'
            zones = "/etc/firewalld/zones"
            programs.write(f"{zones}/trusted.xml", f'<zone target="ACCEPT">{sources}</zone>')
            programs.write(f"{zones}/public.xml", f"<zone>{ports}</zone>")
            programs.start("firewalld")
            yield lab, programs, pods


def reaches(source, pod):
    return all(source.exec(["ping", "-c1", "-W2", each]).returncode == 0 for each in pod.addresses)


@pytest.mark.xfail(strict=True, reason="VXLAN leaves WireGuard with an underlay address as source")
def test_pods_reach_each_other_with_the_default_filter(site):
    _, _, pods = site

    assert reaches(*pods)


@pytest.mark.parametrize("is_everywhere", [False, True], ids=["one node", "all nodes"])
def test_status_names_the_setting_that_lets_packets_pass(site, is_everywhere):
    lab, programs, pods = site
    n1, n2 = lab.nodes()
    rule = "fib saddr . mark . iif oif missing drop;" if is_everywhere else ""
    chain = f"chain c {{ type filter hook prerouting priority 10; {rule} }}"
    host(n1).run("nft", f"table ip6 strict {{ {chain}; }}")

    def status():
        return n2.exec(["weave", "status"]).stdout

    wait_until(lambda: "filter of firewalld drops" in status(), 30, state=status)
    wait_until(lambda: DROPS in status(), 90, state=status)
    assert REMEDY in n2.not_ready_reason()

    programs.run(f"sed -i 's/^IPv6_rpfilter=.*/{REMEDY}/' /etc/firewalld/firewalld.conf")
    programs.restart("firewalld")
    host(n1).run("nft", "delete table ip6 strict")

    wait_until(lambda: reaches(*pods) and reaches(n1, pods[1]), 45)
    wait_until(lambda: REMEDY not in status() and not n2.not_ready_reason(), 45, state=status)


def test_node_stays_ready_while_a_trusted_peer_reaches_it():
    pair = "10.99.0.0/31,10.99.0.2/32,fd99::/127,fd99::2/128"

    def is_settled(status):
        return sum(path.trusted or path.encrypted for path in status.paths) == 2

    with beside_firewalld(3, is_settled, WEAVE_TRUSTED_SUBNETS=pair) as (lab, _, pods):
        n2 = lab.node("n2")

        def status():
            return n2.exec(["weave", "status"]).stdout

        wait_until(lambda: DROPS in status(), 90, state=status)

        assert reaches(*pods[:2])
        assert not n2.not_ready_reason()
