"""The commands that change a node or the mesh, and those for the containers of a node."""
