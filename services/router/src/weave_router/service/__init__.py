"""What the router tells others: its gRPC service, its metrics, and answers to other nodes."""
