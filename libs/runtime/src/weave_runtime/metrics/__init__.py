"""Metrics for Prometheus: durations of requests, and one port for all services of a node."""
