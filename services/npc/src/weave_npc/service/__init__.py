"""The gRPC service and the metrics, over all other parts."""
