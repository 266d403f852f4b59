"""Policies as objects: those of the cluster, and those of a file."""
