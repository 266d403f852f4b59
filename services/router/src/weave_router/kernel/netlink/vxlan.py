"""The settings of VXLAN devices in messages about links."""

from __future__ import annotations

from weave_model.prefix import Family, Prefix
from weave_netlink import wire
from weave_router.core.state import Vxlan

_IFLA_VXLAN_ID = 1
_IFLA_VXLAN_LOCAL = 4
_IFLA_VXLAN_TTL = 5
_IFLA_VXLAN_LEARNING = 7
_IFLA_VXLAN_PORT_RANGE = 10
_IFLA_VXLAN_PORT = 15
_IFLA_VXLAN_LOCAL6 = 17
_IFLA_VXLAN_DF = 29
_DF_SET = 1


def encode(vxlan: Vxlan) -> bytes:
    """The settings of a new device."""
    data = [
        wire.u32(_IFLA_VXLAN_ID, vxlan.vni),
        wire.u16_big_endian(_IFLA_VXLAN_PORT, vxlan.port),
        wire.u8(_IFLA_VXLAN_LEARNING, int(vxlan.learning)),
        wire.u8(_IFLA_VXLAN_TTL, vxlan.ttl),
        wire.u8(_IFLA_VXLAN_DF, _DF_SET if vxlan.dont_fragment else 0),
    ]
    if vxlan.local is not None:
        kind = _IFLA_VXLAN_LOCAL if vxlan.family is Family.IPV4 else _IFLA_VXLAN_LOCAL6
        data.append(wire.attribute(kind, vxlan.local.to_bytes()))
    if ports := vxlan.source_ports:
        # Only some kernels use the upper end itself.
        span = ports[0].to_bytes(2) + ports[-1].to_bytes(2)
        data.append(wire.attribute(_IFLA_VXLAN_PORT_RANGE, span))
    return b"".join(data)


def encode_source(vxlan: Vxlan) -> bytes:
    """The source address, the only setting that an existing device can change."""
    none = Prefix.host(vxlan.family, 0)
    kind = _IFLA_VXLAN_LOCAL if vxlan.family is Family.IPV4 else _IFLA_VXLAN_LOCAL6
    source = wire.attribute(kind, (vxlan.local or none).to_bytes())
    return wire.u32(_IFLA_VXLAN_ID, vxlan.vni) + source


def decode(settings: bytes) -> Vxlan:
    """The settings of an existing device."""
    data = wire.parse_attributes(settings)
    local, family = None, Family.IPV4
    if _IFLA_VXLAN_LOCAL6 in data:
        family = Family.IPV6
        local = Prefix.from_bytes(data[_IFLA_VXLAN_LOCAL6], 128)
    elif any(data.get(_IFLA_VXLAN_LOCAL, b"")):
        local = Prefix.from_bytes(data[_IFLA_VXLAN_LOCAL], 32)
    return Vxlan(
        vni=wire.read_u32(data[_IFLA_VXLAN_ID]) if _IFLA_VXLAN_ID in data else 0,
        port=int.from_bytes(data.get(_IFLA_VXLAN_PORT, b""), "big"),
        family=family,
        local=local,
        learning=any(data.get(_IFLA_VXLAN_LEARNING, b"")),
        dont_fragment=data.get(_IFLA_VXLAN_DF, b"\0")[0] == _DF_SET,
        ttl=data.get(_IFLA_VXLAN_TTL, b"\0")[0],
    )
