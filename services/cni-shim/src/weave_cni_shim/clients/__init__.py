"""These modules call ipam, the router, npc and the executables of other plugins."""
