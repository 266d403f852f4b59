"""Limits: one pod cannot fill a kernel table that the whole node shares.

The rules in `core` limit fragments and new next hops for each sender, and note in sets who has hit
a limit. `watch` reads these sets. Tracked connections have no rule that counts:
`crowding` reads the conntrack table when it is nearly full, and takes entries from the pods that
have the most. `report` names the pods in the status, and `drops` reads the counters of the rules.
"""
