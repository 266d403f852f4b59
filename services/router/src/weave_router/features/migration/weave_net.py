"""Deletes the devices and the IPsec state of a stopped Weave Net, for `weave launch --adopt`.

Its containers lose their interfaces. Each step can be repeated.
"""

from __future__ import annotations

import re
import sys

from weave_netlink.socket import NetlinkSocket
from weave_netlink.transactions import TransactionSocket
from weave_router.core import naming
from weave_router.features.migration import devices, ipsec
from weave_router.kernel.firewall import old_rules
from weave_router.kernel.netlink import links

_NAMES = re.compile("|".join(old_rules.WEAVE.devices))


def _remove() -> None:
    with NetlinkSocket() as kernel, TransactionSocket() as firewall:
        found = [links.decode(message) for message in kernel.dump(links.dump())]
        old = {each.index: each for each in found if _NAMES.fullmatch(each.name)}
        if any(each.mac == naming.GATEWAY_MAC for each in old.values()):
            sys.exit("the device weave belongs to weave-net, not to Weave Net")
        # Only the bridge identifies its ports, so they go first.
        ports = [each for each in found if each.master in old and each.kind == "veth"]
        for device in (*ports, *old.values()):
            devices.remove(kernel, device)
        list(ipsec.remove())
        old_rules.remove(firewall)


if __name__ == "__main__":
    try:
        _remove()
    except OSError as error:
        sys.exit(str(error))
