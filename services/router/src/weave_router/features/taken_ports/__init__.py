"""Taken ports: a pod cannot leave from a port that its node serves.

`core.rules.source_ports` has the reason and the rules. The kernel reports no new socket, so
`feature` reads them at intervals.
"""
