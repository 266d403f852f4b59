"""Host ports: a port of the node leads to a pod, also after a reload of the firewall.

The plugin portmap runs once for each pod, and a reload removes its rules. So `core` puts the same
ports into `inet weave`, behind those of portmap. After each resync, `feature` reads the rules of
`portmap` and does three more things:

- A saved ruleset brings rules of former pods back. They would come first, so they are removed.
- An attachment of a former release, or from a lost store, gets its ports from portmap's rules.
- UDP flows that began under other rules, or without the route to their pod, are ended.

On a kernel without the modules of iptables, the conflist has no portmap, and these rules are the
only ones.

CRI-O writes rules of its own instead of portmap. An attachment gets its ports from those, too, but
they are never removed.
"""
