"""Multicast and broadcast between pods (docs/multicast.md).

The rules in `core.rules` mark the packets of pods to groups, and report their joins through NFLOG.
`members` then reads the groups from the pod's sandbox, and each node publishes its groups through
gossip. `core.groups` plans who gets a copy. `copier` writes that plan into tables of its own, whose
`dup` rules copy each marked packet to local members, and through a VXLAN device to other nodes.
"""
