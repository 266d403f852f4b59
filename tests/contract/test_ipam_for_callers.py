"""The fake of ipam and the real service pass the same tests."""

import grpc
import pytest

from weave.ipam.v1 import ipam_pb2, ipam_pb2_grpc
from weave_ipam.testing.cluster import cluster, pod_key
from weave_ipam.testing.service import FakeIpam
from weave_runtime.rpc.messages import write_key
from weave_runtime.testing import serving

KEY, OTHER = write_key(pod_key("a")), write_key(pod_key("b"))


@pytest.fixture(params=["fake", "real"])
async def ipam(request):
    if request.param == "fake":
        async with serving(ipam_pb2_grpc.add_IpamServicer_to_server, FakeIpam()) as channel:
            yield ipam_pb2_grpc.IpamStub(channel)
    else:
        async with cluster(1) as made:
            await made.nodes[0].until_ready()
            yield made.nodes[0].stub


async def test_address_is_held_until_its_generation_is_released(ipam):
    request = ipam_pb2.AllocateRequest(key=KEY, requested=["10.32.0.9/32"])
    first = await ipam.Allocate(request)
    stale = await ipam.Release(ipam_pb2.ReleaseRequest(key=KEY, generation=first.generation + 1))
    again = await ipam.Allocate(request)
    found = await ipam.Lookup(ipam_pb2.LookupRequest(key=KEY))
    [listed] = (await ipam.List(ipam_pb2.ListRequest())).allocations
    last = await ipam.Release(ipam_pb2.ReleaseRequest(key=KEY, generation=again.generation))

    assert (first.existed, again.existed, stale.released) == (False, True, [])
    assert first.addresses == again.addresses == ["10.32.0.9/12"]
    assert found.addresses == listed.addresses == last.released == ["10.32.0.9/32"]


async def test_allocate_refuses_a_claimed_address(ipam):
    await ipam.Claim(ipam_pb2.ClaimRequest(key=KEY, addresses=["10.32.0.9/32"]))

    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await ipam.Allocate(ipam_pb2.AllocateRequest(key=OTHER, requested=["10.32.0.9/32"]))

    assert caught.value.code() is grpc.StatusCode.FAILED_PRECONDITION
