"""Egress: selected pods leave the cluster with a fixed source address (docs/adr/0028).

A node that holds an egress address is a gateway. Nodes publish their addresses and selected pods
through gossip (`exchange`). `core.plan` chooses a gateway for each entry, and gives the rules, sets
and routing tables that lead there. `keeper` feeds that planner, lets a pod wait for its gateway,
and ends connections with a former address. `feature` loads all this only on a node that has entries
or their remains, and takes new entries from the chart without a restart.
"""
