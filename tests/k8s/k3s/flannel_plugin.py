#!/usr/bin/python3 -IS
"""Stands in for the CNI plugin `flannel`: it calls `bridge` with the subnet of this node."""

import ipaddress
import json
import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any


def main() -> int:
    """Does one CNI command, and returns the exit status."""
    command = os.environ["CNI_COMMAND"]
    if command == "VERSION":
        print(json.dumps({"cniVersion": "1.0.0", "supportedVersions": ["0.4.0", "1.0.0"]}))
        return 0
    kept = Path("/var/lib/cni/flannel", os.environ["CNI_CONTAINERID"])
    if command == "ADD":
        kept.parent.mkdir(parents=True, exist_ok=True)
        kept.write_text(json.dumps(_for_bridge(json.load(sys.stdin))))
    elif command != "DEL" or not kept.exists():
        return 0
    bridge = shutil.which("bridge", path=os.environ["CNI_PATH"]) or "/missing/bridge"
    status = subprocess.run([bridge], input=kept.read_bytes(), check=False).returncode
    if command == "DEL" and not status:
        kept.unlink()
    return status


def _for_bridge(given: dict[str, Any]) -> dict[str, Any]:
    lease = dict(line.split("=") for line in Path("/run/flannel/subnet.env").read_text().split())
    subnet = ipaddress.ip_interface(lease["FLANNEL_SUBNET"]).network
    ipam = {
        "type": "host-local",
        "ranges": [[{"subnet": str(subnet)}]],
        "routes": [{"dst": lease["FLANNEL_NETWORK"]}],
    }
    names = {key: given[key] for key in ("name", "cniVersion")}
    own = {"type": "bridge", "isGateway": True, "mtu": int(lease["FLANNEL_MTU"]), "ipam": ipam}
    return names | own | dict(given["delegate"])


if __name__ == "__main__":
    sys.exit(main())
