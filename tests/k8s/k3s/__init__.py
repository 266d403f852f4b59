"""A stand-in for a default k3s on the test cluster."""
