"""These modules get the addresses of an attachment from ipam or from another IPAM plugin."""
