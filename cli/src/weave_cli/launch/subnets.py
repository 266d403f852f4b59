"""Which subnets of Weave Net can stay, with the options of a launch. No I/O."""

from __future__ import annotations

from collections.abc import Mapping
from ipaddress import IPv4Network

from weave_cli.console.failure import Failure
from weave_cli.launch import checks


class Subnets:
    """Judges the subnets of one host. `former` was the default subnet of Weave Net."""

    def __init__(self, variables: Mapping[str, str], former: str) -> None:
        self.whole = self.default = _ipv4(variables, "IPALLOC_RANGE")
        if "IPALLOC_DEFAULT_SUBNET" in variables:
            self.default = _ipv4(variables, "IPALLOC_DEFAULT_SUBNET")
        self.former = IPv4Network(former) if former else self.default
        self._is_dual_stack = len(checks.ranges(variables)) > 1
        self._isolated: set[IPv4Network] = set()

    def isolating(self, subnet: IPv4Network) -> IPv4Network | None:
        """The subnet, if it becomes an isolated one. None: its containers become ordinary ones.

        Raises ValueError with the rest of a sentence about its user.
        """
        if subnet.supernet_of(self.default):
            return None
        if not subnet.subnet_of(self.whole):
            raise ValueError(f"is in {subnet}, outside the range {self.whole}: remove it")
        if subnet.overlaps(self.default):
            raise ValueError(
                f"is in {subnet}, inside the default subnet {self.default}:"
                " give all hosts an --ipalloc-default-subnet beside it"
            )
        if self._is_dual_stack:
            raise ValueError(f"is in the isolated subnet {subnet}, which has no IPv6: omit IPv6")
        if others := [each for each in self._isolated if each != subnet and each.overlaps(subnet)]:
            raise ValueError(f"is in {subnet}, which overlaps {others[0]}: remove one of them")
        self._isolated.add(subnet)
        return subnet


def _ipv4(variables: Mapping[str, str], name: str) -> IPv4Network:
    try:
        return IPv4Network(str(min(checks.ranges(variables, name))))
    except ValueError:
        raise Failure(f"--adopt: {name} needs the IPv4 addresses of Weave Net") from None
