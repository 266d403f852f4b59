"""Stands in for the router of Weave Net 2.8.1 on a host with Docker: its HTTP and its plugin.

The answers are those of the real one, so dockerd remembers the same. Run it in the host, after the
devices exist. It reads `report` and `ip` from /run/old, and needs only the standard library.
"""

import contextlib
import ipaddress
import json
import socketserver
import subprocess
import threading
from functools import partial
from http.server import BaseHTTPRequestHandler, HTTPServer, SimpleHTTPRequestHandler
from pathlib import Path

ANSWERS = Path("/run/old")
SOCKETS = Path("/run/docker/plugins")
TAKEN = set()


def request_pool(asked):
    pool = asked["Pool"] or json.loads((ANSWERS / "report").read_text())["IPAM"]["DefaultSubnet"]
    name = f"weave-{pool}-{asked.get('SubPool') or pool}"
    return {"PoolID": name, "Pool": pool, "Data": {"com.docker.network.gateway": pool}}


def request_address(asked):
    _, pool, part = asked["PoolID"].split("-")
    first = ipaddress.ip_network(part)[100]
    free = (str(first + n) for n in range(100) if str(first + n) not in TAKEN)
    address = asked.get("Address") or next(free)
    TAKEN.add(address)
    return {"Address": f"{address}/{pool.partition('/')[2]}"}


def create_endpoint(asked):
    name = asked["EndpointID"][:9]
    ip(f"link add vethwl{name} up master weave type veth peer name vethwg{name}")
    (link,) = json.loads(ip(f"-j link show vethwg{name}"))
    return {"Interface": {"MacAddress": link["address"]}}


def delete_endpoint(asked):
    with contextlib.suppress(subprocess.CalledProcessError):
        ip(f"link del vethwl{asked['EndpointID'][:9]}")
    return {}


def join(asked):
    # Without a gateway, Docker also connects the container to docker_gwbridge.
    return {
        "InterfaceName": {"SrcName": f"vethwg{asked['EndpointID'][:9]}", "DstPrefix": "ethwe"},
        "StaticRoutes": [{"Destination": "224.0.0.0/4", "RouteType": 1}],
    }


CALLS = {
    "Plugin.Activate": {"Implements": ["NetworkDriver", "IpamDriver"]},
    "IpamDriver.GetCapabilities": {"RequiresMACAddress": False, "RequiresRequestReplay": False},
    "IpamDriver.GetDefaultAddressSpaces": {
        "LocalDefaultAddressSpace": "weavelocal",
        "GlobalDefaultAddressSpace": "weaveglobal",
    },
    "IpamDriver.RequestPool": request_pool,
    "IpamDriver.ReleasePool": {},
    "IpamDriver.RequestAddress": request_address,
    "IpamDriver.ReleaseAddress": {},
    "NetworkDriver.GetCapabilities": {"Scope": "local"},
    "NetworkDriver.CreateNetwork": {},
    "NetworkDriver.DeleteNetwork": {},
    "NetworkDriver.CreateEndpoint": create_endpoint,
    "NetworkDriver.DeleteEndpoint": delete_endpoint,
    "NetworkDriver.EndpointOperInfo": {"Value": {}},
    "NetworkDriver.Join": join,
    "NetworkDriver.Leave": {},
}


class Plugin(BaseHTTPRequestHandler):
    def do_POST(self):
        asked = json.loads(self.rfile.read(int(self.headers["Content-Length"] or 0)) or "{}")
        call = CALLS.get(self.path[1:])
        self.send_response_only(404 if call is None else 200)
        self.end_headers()
        self.wfile.write(json.dumps(call(asked) if callable(call) else call or {}).encode())


def ip(words):
    return subprocess.run(["ip", *words.split()], capture_output=True, check=True).stdout


if __name__ == "__main__":
    SOCKETS.mkdir(parents=True, exist_ok=True)
    plugin = socketserver.UnixStreamServer(str(SOCKETS / "weavemesh.sock"), Plugin)
    threading.Thread(target=plugin.serve_forever, daemon=True).start()
    files = partial(SimpleHTTPRequestHandler, directory=ANSWERS)
    HTTPServer(("127.0.0.1", 6784), files).serve_forever()
