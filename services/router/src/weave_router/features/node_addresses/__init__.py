"""Carries connections to a peer's InternalIP through the tunnel, where the underlay has no way.

`core.reach` decides by probes which addresses these are. A node that has any says so in its
document, because the peer must answer through the tunnel, and a third node may have to relay. Only
then do the nodes get the rules of `core.rules` and the routes of `core.plan` (docs/adr/0037).
"""
