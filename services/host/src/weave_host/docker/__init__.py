"""The plugin that dockerd calls, and a client of its API."""
