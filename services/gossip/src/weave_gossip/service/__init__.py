"""These modules serve gossip's gRPC interface, its problems and its metrics."""
