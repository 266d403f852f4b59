"""One real agent in a large cluster: `make bench-scale`."""
