"""Reads what could grow without end on a node."""

import json
import re
import shutil
import sqlite3
import tempfile
from contextlib import closing, suppress
from pathlib import Path

# SQLite reuses its WAL after 1,000 pages of 4 KiB.
_WAL_BYTES = 5 << 20
# npc rewrites its times of lookups at twice their size. It has those of 4,000 closed ones.
_REWRITTEN = {"-wal": _WAL_BYTES, "lookup-times-1.jsonl": 1 << 20}
_LEARNED_SETS = "names4", "names6", "lookups4", "lookups6"


def of_process(name, pid):
    process = Path(f"/proc/{pid}")
    status = dict(re.findall(r"(\w+):\s+(\d+)", (process / "status").read_text()))
    return {
        f"{name} KiB of memory": int(status["RssAnon"]) + int(status["VmSwap"]),
        f"{name} descriptors": len(list((process / "fd").iterdir())),
        f"{name} threads": int(status["Threads"]),
    }


def of_node(node):
    def listed(command):
        return json.loads(node.exec(command.split()).stdout)

    objects = [body for each in listed("nft -j list ruleset")["nftables"] for body in each.values()]
    # Sets whose elements expire follow the traffic of the last minute, and have a fixed size.
    objects = [body for body in objects if "timeout" not in body.get("flags", ())]
    learned = sum(
        len(body.get("elem", ()))
        for body in objects
        if body.get("table") == "weave-npc" and body.get("name", "").startswith(_LEARNED_SETS)
    )
    folders = node.layout.state_dir, node.layout.run_dir
    files = [path for folder in folders for path in folder.rglob("*") if path.is_file()]
    routes = "ip -j route show table all", "ip -j neighbour show nud permanent", "bridge -j fdb"
    return {
        "set elements and rules": sum(1 + len(body.get("elem", ())) for body in objects) - learned,
        "set elements of domain names": learned,
        "neighbours, FDB entries and routes": sum(len(listed(each)) for each in routes),
        "links": len(listed("ip -j link")),
        "state files": len(files),
        "state bytes": sum(map(_size, files)),
    }


def _size(path):
    with suppress(FileNotFoundError):
        if path.name.endswith(".db"):
            return _size_after_checkpoint(path)
        spare = next((n for end, n in _REWRITTEN.items() if path.name.endswith(end)), 0)
        return max(0, path.stat().st_size - spare)
    return 0


def _size_after_checkpoint(path):
    """Works on a copy, because the service has locked its database."""
    with tempfile.TemporaryDirectory() as folder:
        for each in (*path.parent.glob(f"{path.name}-wal"), path):
            shutil.copy(each, folder)
        copy = Path(folder, path.name)
        # A copy from the middle of a checkpoint may not open. Its size still counts.
        with closing(sqlite3.connect(copy)) as database, suppress(sqlite3.DatabaseError):
            database.execute("pragma wal_checkpoint")
        return copy.stat().st_size
