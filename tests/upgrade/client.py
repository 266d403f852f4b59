"""A gRPC client: `client.py RUN_DIR` prints what a node must keep, as JSON.

The interpreter decides from which release its generated code is.
"""

import json
import sys

import grpc

from weave.gossip.v1 import gossip_pb2, gossip_pb2_grpc
from weave.ipam.v1 import ipam_pb2, ipam_pb2_grpc
from weave.router.v1 import router_pb2, router_pb2_grpc


def holder(item):
    return {
        "pod": [item.workload.namespace, item.workload.name, item.workload.uid],
        "addresses": list(item.addresses),
        "generation": item.generation,
    }


def state(gossip, ipam, router):
    mesh = gossip.GetStatus(gossip_pb2.GetStatusRequest())
    status = router.GetStatus(router_pb2.GetStatusRequest())
    found = {
        "name": mesh.name,
        "peers": sorted(peer.name for peer in mesh.peers),
        "quarantined documents": [str(each) for each in mesh.quarantined],
        "exposed": status.exposed,
        "overlay addresses": list(status.overlay_addresses),
    }
    for family in ipam.GetStatus(ipam_pb2.GetStatusRequest()).families:
        found[f"shares of {family.universe}"] = {s.peer: s.addresses for s in family.shares}
    for each in ipam.List(ipam_pb2.ListRequest()).allocations:
        found[f"allocation {each.key.container_id}"] = holder(each) | {"since": each.since_unix_s}
    for item in router.ListAttachments(router_pb2.ListAttachmentsRequest()).items:
        found[f"attachment {item.attachment.key.container_id}"] = holder(item.attachment) | {
            "sandbox": item.attachment.netns_path,
            "link": item.host_interface,
            "state": item.state,
        }
    return found


def main(run_dir):
    def channel(service):
        return grpc.insecure_channel(f"unix://{run_dir}/{service}/api.sock")

    gossip = gossip_pb2_grpc.GossipStub(channel("gossip"))
    ipam = ipam_pb2_grpc.IpamStub(channel("ipam"))
    router = router_pb2_grpc.RouterStub(channel("router"))
    key = {"network": "client", "container_id": "client", "interface": "eth0"}
    given = ipam.Allocate(ipam_pb2.AllocateRequest(key=key))
    found = ipam.Lookup(ipam_pb2.LookupRequest(key=key))
    freed = ipam.Release(ipam_pb2.ReleaseRequest(key=key, generation=given.generation))
    assert given.addresses
    assert found.generation == given.generation
    assert list(freed.released) == list(found.addresses)
    json.dump(state(gossip, ipam, router), sys.stdout)


if __name__ == "__main__":
    main(sys.argv[1])
