"""Deleted pods: their clients get a reset at once, on whichever node they are.

An ICMP error is not enough. The kernel sends few of them, and they leave the client's conntrack
entry, which keeps leading to the old pod. `core` has the routes and rules that answer for unused
addresses, and `feature` remembers which of them were those of deleted pods.
"""
