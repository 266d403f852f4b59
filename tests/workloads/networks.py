"""The pod networks that the table compares. Each starts on a lab, and can then add pods."""

import json
import shutil

from tests.lab import chart_values
from tests.lab.egress.egress_lab import status
from tests.lab.fast_path.test_fast_path import ON as FAST_PATH
from tests.lab.faults.scene import launch_npc
from tests.lab.kubernetes import Cluster
from tests.waiting import wait_until
from weave_lab import LabSpec
from weave_lab.command import SLOWNESS
from weave_lab.traffic import transfer

POD_CIDRS = {4: "10.32.0.0/12", 6: "fd00:32::/48"}
# What the chart sets by default, as far as it concerns packets.
_CHART = {
    "EXPECT_NPC": "true",
    "NO_MASQ_LOCAL": "true",
    "WEAVE_ENCRYPTION": "off",
    "WEAVE_MULTICAST": "true",
    "WEAVE_PASSWORD": "Xq7-table-of-workloads-9fKw2LmZ-4hTb",
    "WEAVE_PLUGIN_DIR": "/usr/lib/cni",
    "WEAVE_RESERVE_MTU": "true",
    "WEAVE_STRICT_NODE_EGRESS": "true",
    **chart_values.VARIABLES,
}


class Bridge:
    """The reference plugins `bridge` and `host-local` with `ipMasq`, and routes between nodes."""

    def spec(self, name):
        return LabSpec(name, 2)

    def start(self, site):
        for n, (node, end) in enumerate(zip(site.lab.nodes(), site.nodes, strict=True), 1):
            for program in ("bridge", "host-local"):
                shutil.copy(f"/usr/lib/cni/{program}", node.layout.bin_dir)
            plugin = {
                "type": "bridge",
                "isDefaultGateway": True,
                "ipMasq": True,
                "hairpinMode": True,
                "mtu": end.space.ip_json("link", "show", site.uplink)[0]["mtu"],
                "ipam": {
                    "type": "host-local",
                    "dataDir": "/run/host-local",
                    "ranges": [
                        [{"subnet": f"10.32.{n}.0/24"}],
                        [{"subnet": f"fd00:32:0:{n}::/64"}],
                    ],
                },
            }
            conflist = {"cniVersion": "1.0.0", "name": "reference", "plugins": [plugin]}
            (node.layout.conf_dir / "10-bridge.conflist").write_text(json.dumps(conflist))
            # Otherwise the bridge changes its MAC address when a pod comes or goes.
            end.ip(f"link add cni0 address 02:00:00:00:00:0{n} type bridge")
            end.sysctl("ipv6.conf.cni0.accept_dad=0")
            other = 3 - n
            end.ip(
                f"route add 10.32.{other}.0/24 via 10.99.0.{other}",
                f"route add fd00:32:0:{other}::/64 via fd99::{other}",
            )
            # `ipMasq` spares only the subnet of the node.
            for program, cidr in (("iptables", POD_CIDRS[4]), ("ip6tables", POD_CIDRS[6])):
                end.run(f"{program} -t nat -A POSTROUTING -s {cidr} -d {cidr} -j ACCEPT")

    def add_pod(self, lab, node, name):
        return lab.node(node).add_pod(name)

    def wait_until_in_use(self, one, other):
        pass


class Weave:
    """weave-net with the default values of the chart: npc runs, and there is no policy."""

    variables = _CHART

    def spec(self, name):
        return LabSpec(name, 2, ",".join(POD_CIDRS.values()), self.variables, host="kubernetes")

    def start(self, site):
        chart_values.put(site.lab)
        launch_npc(site.lab)
        site.lab.start()

    def add_pod(self, lab, node, name):
        return Cluster(lab).add_pod(node, name, "workload")

    def wait_until_in_use(self, one, other):
        pass


class FastPath(Weave):
    variables = _CHART | FAST_PATH

    def wait_until_in_use(self, one, other):
        def is_taken():
            transfer(one, other, 16 << 20)
            transfer(other, one, 16 << 20)
            return all(status(pod.node).fast_path.sent for pod in (one, other))

        wait_until(is_taken, 60 * SLOWNESS, state=lambda: status(one.node).fast_path)


NETWORKS = {"bridge": Bridge(), "weave": Weave(), "fast-path": FastPath()}
