"""Python runs this before each program that has this folder in PYTHONPATH: the router then finds a
kernel without WireGuard."""

import sys
from dataclasses import replace

if "weave_router" in sys.orig_argv:
    from weave_netlink import wireguard
    from weave_router.core.state import LinkKind
    from weave_router.kernel.netlink import links

    _create = links.create

    def _create_without_wireguard(link, *rest):
        is_wireguard = link.kind is LinkKind.WIREGUARD
        return _create(replace(link, kind="no-wireguard") if is_wireguard else link, *rest)

    links.create = _create_without_wireguard
    # The router also asks generic netlink for this family.
    wireguard._PROTOCOL = "no-wireguard"
