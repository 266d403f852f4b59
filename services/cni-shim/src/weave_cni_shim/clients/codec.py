"""Converts between protobuf messages and the values of the core."""

from __future__ import annotations

from dataclasses import asdict

from weave.router.v1 import router_pb2
from weave_cni_shim.core.address import InterfaceAddress
from weave_cni_shim.core.port import Port
from weave_runtime.rpc.messages import read_interface, write_key, write_route, write_workload


def read_interface_address(text: str, field: str) -> InterfaceAddress:
    """An address with the prefix length of its subnet. Raises Invalid."""
    host, length = read_interface(text, field)
    return InterfaceAddress(host.family, host.address, length)


def port_to_proto(port: Port) -> router_pb2.Attachment:
    return router_pb2.Attachment(
        key=write_key(port.key),
        addresses=map(str, port.addresses),
        routes=map(write_route, port.routes or ()),
        no_routes=port.routes == (),
        mtu=port.mtu,
        mac=port.mac.hex(":"),
        workload=write_workload(port.workload),
        generation=port.generation,
        netns_path=port.netns,
        host_ports=(router_pb2.HostPort(**asdict(each)) for each in port.host_ports),
    )
