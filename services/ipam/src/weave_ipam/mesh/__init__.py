"""These modules connect the core to gossip: to documents, messages and Coordination."""
