"""Keeps the table and the running connections in line with the policies."""
