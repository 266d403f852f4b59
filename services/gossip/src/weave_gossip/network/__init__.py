"""These modules connect the driver to other peers over TCP."""
