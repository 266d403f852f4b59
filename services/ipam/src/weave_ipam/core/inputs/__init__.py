"""The shell passes news from gossip and from Coordination to these methods."""
