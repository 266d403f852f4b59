"""These modules serve cni-shim's gRPC interface, its problems and its metrics."""
