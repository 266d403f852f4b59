"""What the release of this interpreter writes for fixed values, in the formats and optional fields
that releases have from 0694ada8 on."""

import contextlib
import ctypes
import subprocess
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

from weave.host.v1.state_pb2 import Container
from weave_gossip.codec.facts import FactsCodec
from weave_gossip.core.facts import PeerFacts
from weave_host import codec
from weave_host.core.names import Claim, Entry
from weave_model.attachment import DOCKER, PODMAN
from weave_model.prefix import Prefix
from weave_model.subnets import Origin
from weave_npc.core.enforcement.enforcement import Enforcement
from weave_npc.core.enforcement.table import Reading
from weave_npc.core.names.lookups import Allowed, Lookup
from weave_npc.core.pods.documents import Head
from weave_npc.kernel.answer_rules import has_own_queue
from weave_npc.kernel.table import PolicyTable
from weave_npc.pods import pod_documents
from weave_policy.cluster_policy import parse_cluster_policy
from weave_policy.facts import Namespace, Pod, PodKey

_CLONE_NEWNET = 0x40000000

FACTS = PeerFacts("n1", b"i" * 16, 6783, cluster_uid="uid-system")
SUBNET = Prefix.parse("10.33.1.0/24")
ORIGINS = [Origin(DOCKER, "c1"), Origin(PODMAN, "c2")]
NAMES = [Entry("db.weave.local", "10.33.1.2", "c1", 7, str(SUBNET), primary=True)], [Claim(7, 8)]
CONTAINERS = {
    "": Container(
        docker_claims=[{"project": 7, "name": 8}], podman_claims=[{"project": 9, "name": 8}]
    ),
    "weave-podman/c2/eth0": Container(
        project=9,
        project_names=[8],
        network="shop",
        sources=["10.88.0.2"],
        name_servers=["192.0.2.53"],
    ),
}
POD = Pod(PodKey("shop", "web"), {"app": "web"}, tuple(map(Prefix.parse, ("10.32.0.2", "fd00::2"))))
RETIRED = {("shop", "job", "uid-job"): (Prefix.parse("10.32.0.3"),)}
HEAD = Head("n1", 7, is_outdated=True, non_pods=(Prefix.parse("10.32.0.4"),), retired=RETIRED)
LOOKUPS = {
    Allowed(Lookup(POD.addresses[0], "a.example.org", Prefix.parse("192.0.2.1")), is_open=True),
    Allowed(Lookup(POD.addresses[0], "b.example.org", Prefix.parse("2001:db8::1")), is_open=False),
}


def fields():
    return {
        "facts": FactsCodec().encode_facts(FACTS).hex(),
        "isolated": [list(each.within((SUBNET,))) for each in ORIGINS],
        "names": codec.write_names(*NAMES).hex(),
        "state": codec.write_state(CONTAINERS).hex(),
        "pods": pod_documents.write(HEAD, [replace(POD, uid="uid-web")])[0].hex(),
    }


def lookups():
    """npc's two sets, as nft lists them. Needs root."""

    def in_new_namespace():
        if ctypes.CDLL(None).unshare(_CLONE_NEWNET):
            raise PermissionError("a network namespace needs root")
        with contextlib.closing(PolicyTable()) as table:
            table.ensure()
            _write_lookups(table)
        commands = (["nft", f"list set inet weave-npc lookups{family}"] for family in (4, 6))
        return "".join(subprocess.check_output(each, text=True) for each in commands)

    with ThreadPoolExecutor(1) as thread:
        return thread.submit(in_new_namespace).result()


def _write_lookups(table):
    rule = {"action": "Accept", "to": [{"domainNames": ["*.example.org"]}]}
    spec = {"tier": "Admin", "priority": 1, "subject": {"namespaces": {}}, "egress": [rule]}
    made = Enforcement()
    made.put_namespace(Namespace("shop"))
    made.put_reading(Reading((Prefix.parse("10.96.0.10"),), 6784, 100, has_own_queue()))
    made.put_pod(POD)
    made.admit(POD.key, POD.addresses)
    made.put_policy(parse_cluster_policy({"metadata": {"name": "names"}, "spec": spec}).policy)
    table.carry_out(made.take_change())
    for lookup, is_open in LOOKUPS:
        made.world.lookups.learn(lookup.pod, lookup.name, {lookup.address: 30 if is_open else 10})
    made.world.lookups.expire(20)
    made.put_lookups()
    table.carry_out(made.take_change())
