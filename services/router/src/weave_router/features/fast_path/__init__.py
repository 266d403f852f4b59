"""The fast path: eBPF programs carry the packets of known connections (docs/adr/0022).

The rules in `core` mark the packets of established connections that have passed the firewall. The
programs at the devices store such a connection in a flow cache, and carry its next packets past
routing and nftables. Any change of the kernel invalidates the cache, so the firewall decides again.
`kernel` loads the programs and attaches them. `feature` decides when they run and at which devices,
and keeps the conntrack entries alive whose packets the kernel no longer sees.
"""
