"""The former name of `weave_lab.underlay`."""

from weave_lab.underlay import BRIDGE, create, cut, cuts, heal, ip_batch, plug_in, remove

__all__ = ["BRIDGE", "create", "cut", "cuts", "heal", "ip_batch", "plug_in", "remove"]
