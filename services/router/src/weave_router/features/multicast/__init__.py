"""Multicast and broadcast between pods (docs/multicast.md). `core.planner.groups` decides."""
