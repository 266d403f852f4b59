"""The features of the router, one in each folder. Only the wiring and the commands import them.

A folder has a class in `feature.py`, which implements `node.feature.Feature`. Its `core` has the
plan and the rules, without I/O. The router's README shows how to add one.
"""
