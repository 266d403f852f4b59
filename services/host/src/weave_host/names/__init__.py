"""The names of containers in the mesh, and their DNS server."""
