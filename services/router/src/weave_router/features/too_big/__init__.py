"""ICMP errors that call a packet of a tunnel too big (docs/adr/0008).

The rules in `core.rules` keep them from the kernel, and copy them to the router through NFLOG.
`kernel` reads them, and `feature` gives each to the paths as a hint, which probes then test.
"""
