"""The fake of ipam, and real ipam services between the fakes of gossip and the router."""
