"""These modules take the requests of the container runtime, and answer them."""
