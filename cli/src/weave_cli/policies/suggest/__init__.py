"""Compares the recorded calls with the present policies, and writes the missing rules."""
