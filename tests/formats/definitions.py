"""The version and the fields of each format, in the release that this interpreter imports."""

import importlib
import re
from pathlib import Path

import weave

ROOT = Path(weave.__file__).parents[3]
# For each format: the source that has its version, and its files below proto/weave.
PROTOS = {
    "router store": ("router/src/**/records.py", "router.state"),
    "ipam store": ("ipam/src/*/codec/store.py", "ipam.state ipam.ring"),
    "gossip store": ("gossip/src/*/state/stored.py", ""),
    "npc store": ("npc/src/*/pods/admitted.py", ""),
    "coordination file": ("gossip/src/*/coordination/file.py", ""),
    "coordination": ("../libs/runtime/src/*/rpc/coordination.py", ""),
    "host": ("host/src/*/codec.py", "host.state"),
    "cni frame": ("cni-shim/src/*/core/frame.py", ""),
    "mesh": (
        "gossip/src/*/codec/greeting.py",
        "mesh.mesh gossip.documents ipam.ring router.documents router.inspection npc.documents",
    ),
}
# The same for the shared memory of sleeve, with the files that declare its structs.
STRUCTS = {
    "sleeve table": ("sleeve/packets/table.h", "table.h waiting.h held.h envelope.h"),
    "sleeve packets": ("sleeve/packets/held.h", "outgoing.c incoming.c"),
}
VERSION = r"(?m)^\t?(?:STATE_FORMAT|FORMAT|SCHEMA|MAX_PROTOCOL|\w*VERSION) = \D*(\d+)"


def definitions():
    return {
        name: {"version": version(source), "fields": fields(files.split())}
        for formats, fields in ((PROTOS, proto_fields), (STRUCTS, struct_members))
        for name, (source, files) in formats.items()
    }


def version(source):
    """A release that names no version has the first one."""
    found = re.search(VERSION, next(ROOT.glob(f"services/{source}")).read_text())
    return int(found[1]) if found else 1


def proto_fields(files):
    waiting, found = [], {}
    for file in files:
        module = importlib.import_module(f"weave.{file.replace('.', '.v1.')}_pb2")
        waiting += module.DESCRIPTOR.message_types_by_name.values()
    while waiting:
        message = waiting.pop()
        if message.full_name in found:
            continue
        fields = []
        for field in message.fields:
            kind = field.message_type or field.enum_type
            shape = f"{kind.name if kind else field.type}{'[]' * field.is_repeated}"
            fields.append(f"{field.number}:{field.name}:{shape}")
            if field.message_type:
                waiting.append(kind)
            elif kind:
                found[kind.full_name] = "; ".join(f"{v.number}:{v.name}" for v in kind.values)
        found[message.full_name] = "; ".join(fields)
    return found


def struct_members(files):
    """Each struct is one field, because a new member moves all that follows."""
    found = {}
    for file in files:
        text = (ROOT / "services/sleeve/packets" / file).read_text()
        text = re.sub(r"(?s)/\*.*?\*/", "", text)
        for name, body in re.findall(r"(?ms)^((?:struct|union) \w+) \{(.*?)^\}", text):
            found[name] = " ".join(body.replace(";", ",").split())
    sizes = set(re.findall(r"\b[A-Z_]+\b", " ".join(found.values())))
    for source in sorted(ROOT.glob("services/sleeve/packets/*.[ch]")):
        if source.suffix == ".h" or source.name in files:
            constants = re.findall(r"\b([A-Z_]+) = ([^,}\n]+)", source.read_text())
            found |= {name: value.strip() for name, value in constants if name in sizes}
    return found
