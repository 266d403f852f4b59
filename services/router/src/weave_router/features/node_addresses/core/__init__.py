"""The decisions about the addresses of nodes, without I/O."""
