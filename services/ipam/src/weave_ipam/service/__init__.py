"""ipam serves gRPC calls, metrics and its list of problems."""
