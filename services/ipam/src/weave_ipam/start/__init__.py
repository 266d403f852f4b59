"""ipam finds its name, range and stored state, and connects its parts."""
