"""Programs of others find each other across nodes: `scripts/install-debian-packages multicast`."""

from __future__ import annotations

import re
from collections.abc import Iterator

import pytest

from tests.lab.multicast.members import DUAL_STACK, joined, shell
from tests.waiting import wait_until
from weave_lab import Lab, LabSpec, Pod

pytestmark = pytest.mark.lab

_AVAHI = """[server]
host-name=twin
use-ipv{off}=no
enable-dbus=no
check-response-ttl=yes
"""
_CHAT = """
import java.util.concurrent.CountDownLatch;
import org.jgroups.*;

public class Chat {
    public static void main(String[] arguments) throws Exception {
        CountDownLatch missing = new CountDownLatch(20);
        JChannel channel = new JChannel();
        channel.setReceiver(new ReceiverAdapter() {
            public void receive(Message got) { if (got.getLength() == 50000) missing.countDown(); }
        });
        channel.connect("chat");
        System.out.println("connected");
        while (channel.getView().size() < 2) Thread.sleep(100);
        for (int i = 0; i < 10; i++) channel.send(new Message(null, null, new byte[50000]));
        missing.await();
        System.out.println("received all");
        Thread.sleep(300000);
    }
}
"""


@pytest.fixture
def pods() -> Iterator[list[Pod]]:
    """The end of the lab ends the programs."""
    with Lab.up(LabSpec(name="t-castapps", nodes=2, environment=DUAL_STACK)) as lab:
        made = [node.add_pod("a") for node in lab.nodes()]
        for pod in made:
            shell(pod, "ip link set lo up")
        yield made


def start(pod: Pod, command: str) -> None:
    """Each node has its own /run."""
    shell(pod, f": >/run/output; timeout 300 {command} >/run/output 2>&1 &")


def await_output(pod: Pod, pattern: str) -> None:
    def output() -> str:
        return shell(pod, "cat /run/output")

    wait_until(lambda: bool(re.search(pattern, output())), 120, state=output)


def test_dds_subscriber_finds_the_publisher(pods: list[Pod]) -> None:
    start(pods[0], "ddsperf sub")
    start(pods[1], "ddsperf pub 50Hz size 4k")

    await_output(pods[0], r"size 4096 total \d{3,} lost 0 ")


@pytest.mark.parametrize(("group", "off"), [("224.0.0.251", 6), ("ff02::fb", 4)])
def test_avahi_notices_that_its_name_is_taken(pods: list[Pod], group: str, off: int) -> None:
    # The second daemon probes its name at once, and a join takes some time.
    with joined(group, pods) as members:
        for member in members:
            member.reach(members)
        for pod, name in zip(pods, ("twin", "twin-2"), strict=True):
            shell(pod, f"echo '{_AVAHI.format(off=off)}' >/run/avahi.conf")
            start(pod, "avahi-daemon -f /run/avahi.conf --no-drop-root --no-chroot --no-rlimits")

            await_output(pod, rf"Host name is {name}\.local")


def test_jgroups_forms_a_cluster(pods: list[Pod]) -> None:
    for pod in pods:
        shell(pod, f"echo '{_CHAT}' >/run/Chat.java")
        options = f"-Djava.net.preferIPv4Stack=true -Djgroups.bind_addr={pod.address}"
        start(pod, f"java {options} -cp /usr/share/java/jgroups.jar /run/Chat.java")
        await_output(pod, "connected")

    for pod in pods:
        await_output(pod, "received all")
