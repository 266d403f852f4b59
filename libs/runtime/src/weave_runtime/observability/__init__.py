"""Logs and traces, and their export to an OpenTelemetry collector together with the metrics."""
