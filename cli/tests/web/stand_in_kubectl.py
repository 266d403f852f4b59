"""Plays kubectl for `kubectl weave web`. The file `cluster.json` beside it has the answers."""

import json
import os
import sys
import time
from pathlib import Path

file = Path(sys.argv[0]).with_name("cluster.json")
cluster = json.loads(file.read_text())
words = sys.argv[1:]
options = dict(each.split("=", 1) for each in words if each.startswith("--") and "=" in each)


def is_asked(item):
    labels = [f"{key}={value}" for key, value in item["metadata"]["labels"].items()]
    return (
        f"{item['kind'].lower()}s" in words[1].split(",")
        and options.get("--namespace") in (None, item["metadata"]["namespace"])
        and options.get("--selector") in (None, *labels)
    )


def stay(line):
    """Another page in the file means that the pod of this one is gone."""
    print(line, flush=True)
    while json.dumps(cluster["page"]) in file.read_text():
        time.sleep(0.2)
    sys.exit("error: lost connection to pod")


if refused := next((each for each in cluster["refused"] if each in words), None):
    sys.exit(f"Error from server (Forbidden): {refused} is forbidden")
if words[:2] == ["get", "endpointslice"]:
    print(json.dumps(next(e for e in cluster["objects"] if e["kind"] == "EndpointSlice")))
elif words[0] == "get":
    print(json.dumps({"items": list(filter(is_asked, cluster["objects"]))}))
elif words[0] == "logs":
    print(cluster["page"])
elif words[0] == "port-forward":
    port = words[-1].removeprefix(":")
    if f":{port}/" not in cluster["page"]:
        sys.exit("Error from server (NotFound): the pod is gone")
    stay(f"Forwarding from 127.0.0.1:{port} -> {port}")
elif words[0] == "exec" and "for_plugin" in words[-1]:
    stay(cluster["page"])
elif words[0] == "exec":
    os.write(1, bytes.fromhex(cluster["records"][words[1].rpartition("-")[2]]))
    sys.stdin.buffer.read()
