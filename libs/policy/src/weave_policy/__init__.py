"""The one model of network policies, without I/O. npc enforces it, and the commands write for it.

| module                             | what it decides                                          |
|------------------------------------|----------------------------------------------------------|
| `files`                            | whether the API server would take the objects of a file  |
| `network_policy`, `cluster_policy` | what an object means; an unknown part fails closed       |
| `policy`, `networks`, `selector`   | which ports, addresses, names and labels a rule matches  |
| `tiers`                            | which rule decides, among all policies of a pod          |
| `groups`                           | which pods a selector matches, also among many           |
"""
