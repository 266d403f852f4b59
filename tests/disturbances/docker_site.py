"""Two plain hosts. On n1, a container of a real Docker has published ports with steady clients."""

import os
import socket

from tests.disturbances import clients
from tests.disturbances.programs import programs_in
from tests.disturbances.promises import HOST_PORT, N1
from tests.lab.containers.plain_hosts import plain_hosts, resolved, succeeds_soon
from tests.lab.domain_names.domains import PORT
from tests.lab.spaces import Space, host, underlay
from weave_lab.engines import Docker, shell

_KINDS = {"TCP": socket.SOCK_STREAM, "UDP": socket.SOCK_DGRAM}


class DockerSite:
    """Has what the judge needs of a `Site`. `stack` undoes everything."""

    def __init__(self, stack):
        self.lab = stack.enter_context(plain_hosts(f"t-ports-{os.getpid()}"))
        self.node = self.lab.node("n1")
        self.programs = stack.enter_context(programs_in(host(self.node)))
        daemon = Docker(self.node)
        stack.callback(daemon.stop)
        daemon.start()
        succeeds_soon(self.node, "docker network inspect weave")
        # The saved rules lead the same port to another container.
        self._start("former")
        self.programs.run(
            "(echo flush ruleset; nft list ruleset) >/etc/older.nft;"
            "iptables-save >/etc/older.v4; ip6tables-save >/etc/older.v6"
        )
        former = resolved(self.node, "former")
        shell(self.node, "docker rm -f former")
        space, addresses = self._start("web"), resolved(self.node, "web")
        stack.callback(shell, self.node, "docker rm -f web")
        assert not set(former) & set(addresses)
        self._start_traffic(stack, space, addresses)

    def status(self):
        return self.node.exec(["weave", "status"]).stdout

    def sync_services(self):
        """A plain host has no Services."""

    def look_up_if_due(self):
        """No client uses a name."""

    def _start(self, name):
        ports = f"-p {HOST_PORT}:{PORT} -p {HOST_PORT}:{PORT}/udp"
        options = f"-d --pull never --stop-signal KILL --network weave --name {name} {ports}"
        shell(self.node, f"docker run {options} busybox sleep 3600")
        pid = shell(self.node, f"docker inspect -f '{{{{.State.Pid}}}}' {name}")
        return Space(f"/proc/{pid}/ns/net")

    def _start_traffic(self, stack, space, addresses):
        self.traffic = traffic = clients.Traffic()
        stack.callback(traffic.close_all)
        traffic.serve(space, addresses)
        outside = underlay(self.lab)
        for version, address in zip((4, 6), N1, strict=True):
            for name, kind in _KINDS.items():
                way = clients.Way(outside, (address, HOST_PORT), kind, None, is_translated=True)
                clients.Opener(traffic, f"published port, IPv{version} new {name}", way)
                clients.Holder(traffic, f"published port, IPv{version} held {name}", way)
        stack.enter_context(traffic.running())
