"""Prints the routes and addresses of this host as JSON, without those of weave-net."""

from __future__ import annotations

import json
import socket
import sys
from collections.abc import Iterator
from ipaddress import ip_network
from typing import Any

from pyroute2 import IPRoute

from weave_model.footprint import FOOTPRINT

_LOCAL_TABLE, _MAIN_TABLE = 255, 254
# Of the router's routes to pods, and of those for egress.
_OWN_PROTOCOLS = (84, 85)
# A former Weave Net may have left such devices, too. The router removes them.
_OWN_DEVICES = (FOOTPRINT.bridge, *FOOTPRINT.vxlan_devices)
_OWN_PREFIXES = (FOOTPRINT.pod_link_prefix, "weave-wg", "weave-groups")


def main() -> None:
    """Needs no privileges."""
    names = dict(socket.if_nameindex())
    own = {i for i, name in names.items() if name in _OWN_DEVICES or name.startswith(_OWN_PREFIXES)}
    routes: list[tuple[str, str]] = []
    with IPRoute() as kernel:
        addresses = [
            each.get_attr("IFA_LOCAL") or each.get_attr("IFA_ADDRESS")
            for each in kernel.get_addr()
            if each["index"] not in own
        ]
        for family in (socket.AF_INET, socket.AF_INET6):
            for destination, route in _used_routes(kernel, family):
                if (index := route.get_attr("RTA_OIF")) not in own:
                    routes.append((destination, names.get(index, "")))
                    addresses += filter(None, [route.get_attr("RTA_GATEWAY")])
    json.dump({"routes": routes, "addresses": addresses}, sys.stdout)


def _used_routes(kernel: Any, family: int) -> Iterator[tuple[str, Any]]:
    """Those of the main table, and of tables that a rule leads to."""
    anywhere = "0.0.0.0" if family == socket.AF_INET else "::"
    rules = [(_MAIN_TABLE, ip_network(f"{anywhere}/0"))]
    for rule in kernel.get_rules(family=family):
        selected = f"{rule.get_attr('FRA_DST') or anywhere}/{rule['dst_len']}"
        rules.append((rule.get_attr("FRA_TABLE"), ip_network(selected, strict=False)))
    for route in kernel.route("dump", family=family):
        table = route.get_attr("RTA_TABLE")
        if route["family"] == family and table != _LOCAL_TABLE:
            to = ip_network(f"{route.get_attr('RTA_DST') or anywhere}/{route['dst_len']}")
            is_used = any(table == leads_to and to.overlaps(only) for leads_to, only in rules)
            if is_used and route["proto"] not in _OWN_PROTOCOLS:
                yield str(to), route


if __name__ == "__main__":
    main()
