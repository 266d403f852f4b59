"""Chooses the address range of pods, and compares it with the settings of the cluster."""
