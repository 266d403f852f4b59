"""Peers, mesh links, topology and replicated documents."""
