"""Policies from the record: what workloads need, what exists, and the text of the difference."""
