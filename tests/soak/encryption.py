"""Encryption in a soak run: the kernel's WireGuard or sleeve, key rotations, and a capture."""

from contextlib import ExitStack, contextmanager

import grpc

from tests.lab.encryption import encrypted_lab
from tests.lab.spaces import host
from tests.soak.capture import capturing
from weave.router.v1 import router_pb2
from weave_lab.command import SLOWNESS
from weave_router.core import naming
from weave_router.kernel.host.wireguard import WireguardDevices


def variables(means):
    """`means` is "sleeve" or "kernel"."""
    assert means == "sleeve" or WireguardDevices.is_possible(), "this kernel has no WireGuard"
    return {"WEAVE_ENCRYPTION": "on", **(encrypted_lab.ONLY_SLEEVE if means == "sleeve" else {})}


@contextmanager
def encrypting(lab):
    """Begins before the services start."""
    with capturing(encrypted_lab.wire(lab)) as capture:
        made = Encryption(lab, capture)
        try:
            for node in lab.nodes():
                made.start_sleeve(node)
            yield made
        finally:
            for node in lab.nodes():
                made.kill_sleeve(node)


class Encryption:
    def __init__(self, lab, capture):
        self.has_sleeve = "WEAVE_SLEEVE_SOCKET" in lab.spec.environment
        self.capture = capture
        # By node.
        self.sleeves = {}
        self._nodes = lab.nodes()
        self._stacks = {node.name: ExitStack() for node in self._nodes}

    def start_sleeve(self, node):
        if self.has_sleeve:
            stack = self._stacks[node.name]
            self.sleeves[node.name] = stack.enter_context(encrypted_lab.sleeve(node))

    def kill_sleeve(self, node):
        self._stacks[node.name].close()

    def power_off(self, node):
        """Comes before the rules go: a node without power decrypts nothing."""
        self.kill_sleeve(node)
        for link in host(node).ip_json("link"):
            if naming.wireguard_round(link["ifname"]) is not None:
                host(node).run("ip", "link", "delete", link["ifname"])

    def rotate(self, node):
        """Does not wait, so that the next fault meets the rotation."""
        with encrypted_lab.router_of(node) as router:
            try:
                router.RotateKeys(router_pb2.RotateKeysRequest())
            except grpc.RpcError as error:
                # The nodes still remove the keys of the rotation before.
                if error.code() is not grpc.StatusCode.FAILED_PRECONDITION:
                    raise

    def unsettled(self):
        """Empty if all nodes encrypt to all others, with the keys of the same rotation."""
        self.capture.check()
        for name, process in self.sleeves.items():
            assert process.poll() is None, f"sleeve on {name} has ended by itself"
        statuses = list(map(_status, self._nodes))
        rounds = {each.key_round for each in statuses}
        if len(rounds) > 1 or not all(map(encrypted_lab.is_encrypted, statuses)):
            return "\n".join(map(str, statuses))
        for node in self._nodes if self.has_sleeve else ():
            in_kernel = host(node).run("ip", "link", "show", "type", "wireguard")
            assert not in_kernel, f"{node.name} does not use sleeve: {in_kernel}"
        self.capture.counts["key rotations"] = rounds.pop()
        return ""


def _status(node):
    with encrypted_lab.router_of(node) as router:
        return router.GetStatus(
            router_pb2.GetStatusRequest(), wait_for_ready=True, timeout=60 * SLOWNESS
        )
