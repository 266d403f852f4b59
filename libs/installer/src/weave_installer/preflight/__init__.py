"""Finds out whether weave-net can take this node over, before any service changes it.

gossip asks two questions. Does another pod network serve the node? Does the range of pods clash
with the network of the host? It waits while an answer is yes, and the other services wait for it
(weave_runtime.lifecycle.preflight). A node that weave-net already serves is not asked.
Before both, gossip makes sure that no upgrade skips a release (weave_gossip.start.old_release).
"""
